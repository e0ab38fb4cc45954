"""What holds for every message and every stored value: limits, a safe form, and how they may change."""

from __future__ import annotations

import enum
import json
import math
import pathlib
from collections.abc import Iterator
from typing import Annotated, Any

import msgpack
import pytest
from msgspec import Meta, Struct, inspect

from mapreduce.engines.protocol.record import JobRecord
from mapreduce.packing.specs.spec import JobSpec
from membership.bounds import NodeId
from membership.consensus.register import Ballot, Record
from membership.swim.messages import Ping
from p2p.errors import MalformedFrame, UnknownMessage
from p2p.messages.entries import Entry
from p2p.messages.jobs import Follow
from p2p.messages.paged_records import PagedRecord, WinnerPage
from p2p.messages.pages import PagedFrame
from p2p.messages.questions import MembersAre, Refused
from p2p.messages.releases import ENDINGS
from p2p.messages.ring import AskWhere
from p2p.messages.roles import Role
from p2p.messages.wire import Envelope, Kind, WireFormat
from p2p.peer.message_table import KINDS, wire_format

TYPES: dict[str, type[Struct]] = {
    **{str(kind.tag): kind.message for kind in KINDS},
    "record": JobRecord,
    "spec": JobSpec,
}
QUESTIONS = [kind.tag for kind in KINDS if kind.role is Role.OBSERVE or kind.message.__name__ in ENDINGS]
# What another release may read: the questions of its clients, their answers, and what is stored.
LASTING: dict[str, type[Any]] = {
    **{str(tag): TYPES[str(tag)] for question in QUESTIONS for tag in (question, question + 1)},
    **{str(kind.tag): kind.message for kind in KINDS if kind.message in (Refused, PagedFrame)},
    **{kind.__name__: kind for kind in (Ballot, Entry, JobRecord, JobSpec, PagedRecord, Record, WinnerPage)},
}
LAYOUT = pathlib.Path(__file__).with_name("layout.json")


# -- safe forms -----------------------------------------------------------------------------------------


def leaves(found: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield each type inside a type, with its place."""
    yield path, found
    match found:
        case inspect.StructType():
            for field in found.fields:
                yield from leaves(field.type, f"{path}.{field.name}")
        case inspect.UnionType():
            for option in found.types:
                yield from leaves(option, path)
        case inspect.VarTupleType():
            yield from leaves(found.item_type, f"{path}[]")
        case inspect.TupleType():
            for item in found.item_types:
                yield from leaves(item, f"{path}[]")
        case inspect.DictType():
            yield from leaves(found.key_type, f"{path} key")
            yield from leaves(found.value_type, f"{path} value")


def why_unsafe(found: Any) -> str:
    """Return what is wrong with a type that a stranger may fill, "" if nothing is."""
    match found:
        case inspect.StructType(cls=cls):
            config = cls.__struct_config__
            return "" if config.frozen and config.array_like else "neither frozen nor a list"
        case inspect.StrType(pattern=str(pattern)) if (pattern[:2], pattern[-2:]) != (r"\A", r"\Z"):
            return "a pattern that lets more pass"
        case inspect.StrType() | inspect.BytesType() | inspect.VarTupleType() | inspect.DictType():
            return "any length" if found.max_length is None else ""
        case inspect.IntType():
            return "any number" if found.ge is None else ""
        case inspect.FloatType():
            return "infinity" if found.ge is None or found.le is None else ""
        case inspect.UnionType(types=options):
            structs = [one for one in options if isinstance(one, inspect.StructType)]
            return "untagged" if len(structs) > 1 and any(one.tag is None for one in structs) else ""
        case inspect.LiteralType():
            return ""
        case inspect.BoolType() | inspect.EnumType() | inspect.TupleType() | inspect.NoneType():
            return ""
    return f"{type(found).__name__} has no safe form"


@pytest.mark.parametrize("name", TYPES)
def test_every_field_has_a_limit_and_a_safe_form(name: str) -> None:
    kind = TYPES[name]
    found = leaves(inspect.type_info(kind), kind.__name__)
    assert [(path, why) for path, one in found if (why := why_unsafe(one))] == []


MEMBER = ("node", "host:1", 1, "alive", "", 1, 1, 0, 0, ())


def refusal(message: type[Struct], *fields: Any) -> str:
    """Return why fields that a stranger sends are refused; "" if they are not."""
    (tag,) = [kind.tag for kind in KINDS if kind.message is message]
    wire = wire_format()
    body: bytes = msgpack.packb(("c", b"", "n", 0, tag, fields))
    try:
        wire.decode(b"RR" + bytes((wire.version, 0)) + body)
    except MalformedFrame as error:
        return str(error)
    return ""


@pytest.mark.parametrize(
    ("message", "fields", "complaint"),
    [
        (Follow, (1, "ab", 1.5), ""),
        (Follow, (1, "ab", math.nan), "Expected `float`"),
        (Follow, (1, "ab", math.inf), "Expected `float`"),
        (Follow, (1, "ab", -math.inf), "Expected `float`"),
        (Follow, (1, "ab", "1.5"), "Expected `float`, got `str`"),
        (Follow, (True, "ab", 1.5), "Expected `int`, got `bool`"),
        (Follow, (-1, "ab", 1.5), "Expected `int` >= 0"),
        (Follow, (1.0, "ab", 1.5), "Expected `int`, got `float`"),
        (Follow, (None, "ab", 1.5), "Expected `int`, got `None`"),
        (Follow, (1, "ab\n", 1.5), "Expected `str` matching regex"),
        (Follow, (1, "a" * 65, 1.5), "Expected `str` of length <= 64"),
        (Follow, (1, b"ab", 1.5), "Expected `str`, got `bytes`"),
        (AskWhere, (1, "key", 1_025), "Expected `int` <= 1024"),
        (Ping, (1, "b", "host:1\n", ()), "Ping.reply_to"),
        (Ping, (1, "b", "host:1", ((MEMBER, ()),)), ""),
        (Ping, (1, "b", "host:1", ((MEMBER, ()),) * 257), "Expected `array` of length <= 256"),
        (Ping, (1, "b", "host:1", ((MEMBER, ("a b",)),)), "Ping.rumours"),
        (Ping, (1, "b", "host:1", (((*MEMBER[:3], "asleep", *MEMBER[4:]), ()),)), "Invalid enum value"),
        (Ping, (1, "b", "host:1", {}), "Expected `array`, got `object`"),
        (MembersAre, (1, "c", "me", 0, b"", (), {"k": 1}, {}), ""),
        (MembersAre, (1, "c", "me", 0, b"", (), {b"k": 1}, {}), "Expected `str`, got `bytes`"),
        (MembersAre, (1, "c", "me", 0, b"", (), {1: 1}, {}), "Expected `str`, got `int`"),
        (MembersAre, (1, "c", "me", 0, b"", (), {"k": "1"}, {}), "Expected `int`, got `str`"),
        (MembersAre, (1, "c", "me", 0, b"", (), (), {}), "Expected `object`, got `array`"),
    ],
)
def test_what_does_not_fit_a_field_is_refused(message: type[Struct], fields: Any, complaint: str) -> None:
    found = refusal(message, *fields)
    assert (complaint in found) if complaint else not found


# -- change ---------------------------------------------------------------------------------------------


def layout(found: Any) -> Any:
    """Return what other releases rely on, as values for JSON."""
    match found:
        case inspect.StructType():
            return {
                "struct": [[field.name, layout(field.type), field.required] for field in found.fields],
                "tag": found.tag,
            }
        case inspect.UnionType():
            return {"union": [layout(option) for option in found.types]}
        case inspect.VarTupleType():
            return {"list": layout(found.item_type), "max_length": found.max_length}
        case inspect.TupleType():
            return {"tuple": [layout(item) for item in found.item_types]}
        case inspect.DictType():
            return {"map": [layout(found.key_type), layout(found.value_type)], "max_length": found.max_length}
        case inspect.EnumType(cls=cls):
            return {"enum": [member.value for member in cls]}
    limits = {name: getattr(found, name, None) for name in ("ge", "le", "max_length", "pattern")}
    stated = {name: limit for name, limit in limits.items() if limit is not None}
    return {"plain": type(found).__name__, **stated}


def breaks(old: Any, new: Any, path: str) -> Iterator[str]:
    """Yield how a type has become one that the release of the old layout does not understand."""
    (kind, inner), *_ = old.items()
    if kind not in new:
        yield f"{path}: was a {kind}"
        return
    if any(new.get(name, math.inf) < old.get(name, math.inf) for name in ("le", "max_length")) or new.get(
        "ge", -math.inf
    ) > old.get("ge", -math.inf):
        yield f"{path}: a limit has shrunk"
    if old.get("pattern") != new.get("pattern") or old.get("tag") != new.get("tag"):
        yield f"{path}: another pattern or tag"
    match kind:
        case "struct":
            if [name for name, *_ in inner] != [name for name, *_ in new["struct"][: len(inner)]]:
                yield f"{path}: fields were renamed, moved or removed"
                return
            for (name, before, _), (_, after, _) in zip(inner, new["struct"], strict=False):
                yield from breaks(before, after, f"{path}.{name}")
            for name, _, is_required in new["struct"][len(inner) :]:
                if is_required:
                    yield f"{path}.{name}: a new field needs a default"
        case "enum":
            if not set(inner) <= set(new["enum"]):
                yield f"{path}: a member is gone"
        case "list":
            yield from breaks(inner, new["list"], f"{path}[]")
        case "plain":
            if inner != new["plain"]:
                yield f"{path}: was {inner}"
        case _:
            for before, after in zip(inner, new[kind], strict=False):
                yield from breaks(before, after, path)


@pytest.mark.parametrize("name", json.loads(LAYOUT.read_text()))
def test_what_crosses_releases_changes_only_in_ways_that_they_understand(name: str) -> None:
    """See the rules in `p2p.messages.wire`; running this module with `python -m` writes the layout anew."""
    assert name in LASTING, "this release must still know the message"
    old = json.loads(LAYOUT.read_text())[name]
    assert list(breaks(old, layout(inspect.type_info(LASTING[name])), LASTING[name].__name__)) == []


class Small(Struct, array_like=True):
    x: Annotated[int, Meta(ge=0, le=9)]
    y: Annotated[str, Meta(max_length=9)]


class Moved(Struct, array_like=True):
    y: Annotated[str, Meta(max_length=9)]
    x: Annotated[int, Meta(ge=0, le=9)]


class Shrunk(Struct, array_like=True):
    x: Annotated[int, Meta(ge=1, le=9)]
    y: Annotated[str, Meta(max_length=8)]


class Demanding(Struct, array_like=True):
    x: Annotated[int, Meta(ge=0, le=9)]
    y: str
    z: int


@pytest.mark.parametrize(
    ("later", "complaints"),
    [
        (Small, []),
        (Moved, ["Small: fields were renamed, moved or removed"]),
        (Shrunk, ["Small.x: a limit has shrunk", "Small.y: a limit has shrunk"]),
        (Demanding, ["Small.z: a new field needs a default"]),
    ],
)
def test_a_change_that_another_release_would_not_understand_is_seen(
    later: Any, complaints: list[str]
) -> None:
    before, after = (layout(inspect.type_info(kind)) for kind in (Small, later))
    assert list(breaks(before, {**after, "tag": before["tag"]}, "Small")) == complaints


class Colour(enum.StrEnum):
    RED = "red"


class LaterColour(enum.StrEnum):
    RED = "red"
    BLUE = "blue"


class Mood(enum.StrEnum):
    CALM = "calm"
    OTHER = "other"

    @classmethod
    def _missing_(cls, _value: object) -> Mood:
        return cls.OTHER


class Inner(Struct, frozen=True, array_like=True):
    x: int


class LaterInner(Struct, frozen=True, array_like=True):
    x: int
    y: int = 7


class Word(Struct, frozen=True, kw_only=True, array_like=True):
    colour: Colour
    inner: tuple[Inner, ...] = ()


class LaterWord(Struct, frozen=True, kw_only=True, array_like=True):
    colour: LaterColour
    inner: tuple[LaterInner, ...] = ()
    note: Annotated[str, Meta(max_length=9)] = "none"


class Feeling(Struct, frozen=True, array_like=True):
    mood: Mood | None = None


class LaterFeeling(Struct, frozen=True, array_like=True):
    mood: str


class Unheard(Struct, frozen=True, array_like=True):
    pass


EARLIER = WireFormat(
    [Kind(tag=1, message=Word, role=Role.PEER), Kind(tag=2, message=Feeling, role=Role.PEER)]
)
LATER = WireFormat(
    [
        Kind(tag=1, message=LaterWord, role=Role.PEER),
        Kind(tag=2, message=LaterFeeling, role=Role.PEER),
        Kind(tag=3, message=Unheard, role=Role.PEER),
    ]
)


def said(message: Any, by: WireFormat, to: WireFormat) -> Any:
    frame = by.encode(
        Envelope(cluster="c", ring_digest=b"", sender=NodeId("n"), incarnation=0, message=message)
    )
    return to.decode(frame).message


def test_an_earlier_release_ignores_fields_that_it_does_not_know() -> None:
    later = LaterWord(colour=LaterColour.RED, inner=(LaterInner(1, 2),), note="new")
    assert said(later, LATER, EARLIER) == Word(colour=Colour.RED, inner=(Inner(1),))


def test_a_later_release_takes_the_defaults_of_fields_that_are_not_there() -> None:
    earlier = Word(colour=Colour.RED, inner=(Inner(1),))
    assert said(earlier, EARLIER, LATER) == LaterWord(colour=LaterColour.RED, inner=(LaterInner(1, 7),))


def test_a_message_of_a_later_release_is_named_as_that() -> None:
    with pytest.raises(UnknownMessage, match="does not know messages of kind 3"):
        said(Unheard(), LATER, EARLIER)


def test_an_unknown_member_of_an_enum_is_the_fallback_or_refuses_this_message_alone() -> None:
    assert said(LaterFeeling("angry"), LATER, EARLIER) == Feeling(Mood.OTHER)
    with pytest.raises(MalformedFrame, match=r"Word\.colour"):
        said(LaterWord(colour=LaterColour.BLUE), LATER, EARLIER)


if __name__ == "__main__":
    rows = [f"{json.dumps(name)}: {json.dumps(layout(inspect.type_info(LASTING[name])))}" for name in LASTING]
    LAYOUT.write_text("{\n" + ",\n".join(rows) + "\n}\n")
