"""Rules that find where a small slip can be made in a module: `slips`.

A slip is what a tired programmer gets wrong: a comparison off by one, a guard forgotten, two things in the
wrong order. Left alone is what cannot matter, or matters to nobody but readers and type checkers: docstrings,
annotations, texts, logs, the exact instant at which a time limit is over, the last item of a limit on
resources, guards that only narrow a type.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

_TOLD = re.compile(
    r"(^|_)(assert_never|failpoint|log|note|debug|info|warning|print|add_note|text|why|said|title|describe|counters|copies_made|bytes_sent)s?$"
)
_TEXT_FUNCTION = re.compile(r"(text|describe|title|why|__repr__|__str__|__hash__|counters|summary|doing)")
_TIME = re.compile(r"(^now$|_at$|_s$|_ns$|due|deadline|until|since|^time|age$|_until|instant)")
_LIMIT = re.compile(r"(^|_)(max|limit|room|enough|bytes)(_|$)", re.IGNORECASE)

_ONE_OFF = {ast.Lt: "<=", ast.LtE: "<", ast.Gt: ">=", ast.GtE: ">"}
_OPPOSITE = {
    ast.Eq: "!=",
    ast.NotEq: "==",
    ast.In: "not in",
    ast.NotIn: "in",
    ast.Is: "is not",
    ast.IsNot: "is",
}
_OTHER_CALL = {"min": "max", "max": "min", "any": "all", "all": "any"}
_OTHER_SIGN = {ast.Add: "-", ast.Sub: "+", ast.BitAnd: "|", ast.BitOr: "&"}


@dataclass(frozen=True, slots=True)
class Slip:
    """One small change of one module.

    Args:
        path: the module's file.
        function: in which function, as `Class.method`.
        line: where.
        rule: its kind.
        what: the change in words.
        start: where the text begins that is replaced, in characters.
        end: where it ends.
        text: what stands there instead.
    """

    path: str
    function: str
    line: int
    rule: str
    what: str
    start: int
    end: int
    text: str

    @property
    def name(self) -> str:
        """Such as `membership/consensus/acceptor.py:143 guard-removed`."""
        return f"{self.path}:{self.line} {self.rule}"

    def applied(self, source: str) -> str:
        """Return the module's source with the slip, or "" if that is no Python or means the same."""
        changed = source[: self.start] + self.text + source[self.end :]
        try:
            return "" if ast.dump(ast.parse(changed)) == ast.dump(ast.parse(source)) else changed
        except SyntaxError:
            return ""


def slips(path: str, source: str) -> list[Slip]:
    """Return every slip that the rules can make in a module, in the order of its lines."""
    finder = _Finder(path, source)
    finder.module(ast.parse(source))
    return finder.found


def _names(node: ast.AST) -> Iterator[str]:
    for each in ast.walk(node):
        if isinstance(each, ast.Name):
            yield each.id
        elif isinstance(each, ast.Attribute):
            yield each.attr


def _is_about(pattern: re.Pattern[str], *nodes: ast.AST) -> bool:
    return any(pattern.search(name) for node in nodes for name in _names(node))


def _is_type_guard(test: ast.expr) -> bool:
    """Whether a type checker would miss the guard: `x is None`, `isinstance(x, T)`."""
    if isinstance(test, ast.UnaryOp):
        return _is_type_guard(test.operand)
    if isinstance(test, ast.BoolOp):
        return any(_is_type_guard(value) for value in test.values)
    if isinstance(test, ast.Compare):
        right = test.comparators[0]
        return isinstance(right, ast.Constant) and right.value is None
    return isinstance(test, ast.Call) and isinstance(test.func, ast.Name) and test.func.id == "isinstance"


def _is_told(call: ast.expr) -> bool:
    """Whether a call only tells people something."""
    if not isinstance(call, ast.Call):
        return False
    name = call.func.attr if isinstance(call.func, ast.Attribute) else getattr(call.func, "id", "")
    return bool(_TOLD.search(name))


class _Finder:
    def __init__(self, path: str, source: str) -> None:
        self.found: list[Slip] = []
        self._path = path
        self._source = source
        self._lines = source.splitlines(keepends=True)
        self._starts = [0]
        for line in self._lines:
            self._starts.append(self._starts[-1] + len(line))
        self._function = ""
        self._returns = ""

    # -- where -----------------------------------------------------------------------------------------

    def _offset(self, line: int, column: int) -> int:
        """Columns of a syntax tree count bytes."""
        return self._starts[line - 1] + len(self._lines[line - 1].encode()[:column].decode())

    def _span(self, node: ast.expr | ast.stmt) -> tuple[int, int]:
        assert node.end_lineno is not None
        assert node.end_col_offset is not None
        return self._offset(node.lineno, node.col_offset), self._offset(node.end_lineno, node.end_col_offset)

    def _text(self, node: ast.expr | ast.stmt) -> str:
        start, end = self._span(node)
        return self._source[start:end]

    def _add(self, rule: str, node: ast.expr | ast.stmt, text: str, what: str = "") -> None:
        start, end = self._span(node)
        self._add_between(rule, node.lineno, start, end, text, what)

    def _add_between(self, rule: str, line: int, start: int, end: int, text: str, what: str = "") -> None:
        if not what:
            was = " ".join(self._source[start:end].split())
            what = f"{_short(was)} → {_short(' '.join(text.split()))}"
        self.found.append(Slip(self._path, self._function, line, rule, what, start, end, text))

    # -- walk ------------------------------------------------------------------------------------------

    def module(self, tree: ast.Module) -> None:
        self._definitions(tree.body, "")

    def _definitions(self, body: Sequence[ast.stmt], around: str) -> None:
        for node in body:
            if isinstance(node, ast.ClassDef):
                self._definitions(node.body, f"{around}{node.name}.")
            elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                if _TEXT_FUNCTION.search(node.name):
                    continue
                self._function = f"{around}{node.name}"
                self._returns = ast.unparse(node.returns) if node.returns else ""
                self._block(node.body, is_constructor=node.name == "__init__")

    def _block(self, body: Sequence[ast.stmt], *, is_constructor: bool = False) -> None:
        for before, statement in zip([None, *body], body, strict=False):
            if not is_constructor:
                self._statement(statement, alone=len(body) == 1)
                if before is not None:
                    self._pair(before, statement)
            for field in ("body", "orelse", "finalbody"):
                self._block(getattr(statement, field, []) or [], is_constructor=is_constructor)
            for handler in getattr(statement, "handlers", []):
                self._block(handler.body)
            for case in getattr(statement, "cases", []):
                self._block(case.body)
            for expression in _own_expressions(statement):
                self._expression(expression)

    # -- statements ------------------------------------------------------------------------------------

    def _statement(self, node: ast.stmt, *, alone: bool) -> None:
        match node:
            case ast.If(test=test, body=body, orelse=[]) if not _is_type_guard(test):
                if isinstance(body[-1], ast.Return | ast.Continue | ast.Break):
                    self._add("guard-removed", test, "False", f"without the guard `if {self._short(test)}`")
                elif not _is_about(_TOLD, *body):
                    self._add("always-done", test, "True", f"done without asking `{self._short(test)}`")
            case ast.Expr(value=ast.Call() as call) if not _is_told(call):
                self._add("statement-removed", node, "pass", f"without `{self._short(node)}`")
            case ast.Assign(targets=[ast.Attribute() | ast.Subscript() as target]) if not _is_about(
                _TOLD, target
            ):
                self._add("statement-removed", node, "pass", f"without `{self._short(node)}`")
            case ast.AugAssign(target=target, op=op) if not _is_about(_TOLD, target):
                self._add("statement-removed", node, "pass", f"without `{self._short(node)}`")
                if isinstance(op, ast.Add | ast.BitOr) and isinstance(target, ast.Attribute | ast.Name):
                    self._add("replaced-not-added", node, f"{self._text(target)} = {self._text(node.value)}")
            case ast.Delete():
                self._add("statement-removed", node, "pass", f"without `{self._short(node)}`")
            case ast.Continue() if not alone:
                self._add("loop-ended", node, "break")
            case ast.Return(value=ast.expr() as value) if not isinstance(value, ast.Constant):
                self._wrong_return(value)

    def _wrong_return(self, value: ast.expr) -> None:
        if self._returns == "bool":
            self._add("answer-negated", value, f"not ({self._text(value)})")
        elif self._returns.startswith("list[") and not (isinstance(value, ast.List) and not value.elts):
            self._add("nothing-returned", value, "[]", f"returns nothing instead of `{self._short(value)}`")

    def _pair(self, first: ast.stmt, second: ast.stmt) -> None:
        """Two effects in the wrong order, where the order can be seen: both go through the same object."""
        match first, second:
            case (
                ast.Expr(value=ast.Call(func=ast.Attribute(value=one))),
                ast.Expr(value=ast.Call(func=ast.Attribute(value=other))),
            ) if ast.dump(one) == ast.dump(other):
                pass
            case ast.AugAssign(target=one), ast.AugAssign(target=other) if ast.dump(one) == ast.dump(other):
                pass
            case _:
                return
        if _is_told(first.value) or _is_told(second.value):
            return
        (start, middle), (begin, end) = self._span(first), self._span(second)
        text = self._source[begin:end] + self._source[middle:begin] + self._source[start:middle]
        what = f"`{self._short(second)}` before `{self._short(first)}`"
        self._add_between("order-swapped", first.lineno, start, end, text, what)

    # -- expressions -----------------------------------------------------------------------------------

    def _expression(self, node: ast.expr) -> None:
        if isinstance(node, ast.JoinedStr | ast.Lambda) or _is_told(node):
            return
        match node:
            case ast.Compare(left=left, ops=[op], comparators=[right]):
                self._comparison(node, left, op, right)
            case ast.BoolOp(op=op, values=values) if not _is_type_guard(node):
                word = "or" if isinstance(op, ast.And) else "and"
                self._add("and-or", node, f" {word} ".join(f"({self._text(value)})" for value in values))
                for value in values:
                    rest = [self._text(other) for other in values if other is not value]
                    joined = f" {'and' if word == 'or' else 'or'} ".join(rest)
                    self._add("condition-dropped", node, joined, f"without asking `{self._short(value)}`")
            case ast.UnaryOp(op=ast.Not(), operand=operand) if not _is_type_guard(operand):
                self._add("not-dropped", node, f"bool({self._text(operand)})")
            case ast.Constant(value=bool() as value) if not self._function.endswith("__init__"):
                # What a constructor sets is mostly set again before anybody looks.
                self._add("wrong-constant", node, str(not value))
            case ast.BinOp(left=left, op=op, right=right) if type(op) in _OTHER_SIGN:
                self._arithmetic(node, left, op, right)
            case ast.Subscript(slice=ast.Slice(lower=ast.Constant(value=int() as lower))):
                assert isinstance(node.slice, ast.Slice)
                assert node.slice.lower is not None
                self._add("off-by-one", node.slice.lower, str(lower + 1), f"slice from {lower + 1}")
            case ast.Call():
                self._call(node)
            case ast.List(elts=[_, _, *_] as items) if "Effect" in self._returns or "Step" in self._returns:
                texts = [self._text(item) for item in items]
                self._add("order-swapped", node, f"[{', '.join([*texts[1:], texts[0]])}]")
        for child in ast.iter_child_nodes(node):
            if isinstance(child, ast.expr):
                self._expression(child)
            elif isinstance(child, ast.comprehension):
                self._comprehension(child)
            elif isinstance(child, ast.keyword) and child.arg != "strict":  # which only guards against slips
                self._expression(child.value)

    def _comparison(self, node: ast.Compare, left: ast.expr, op: ast.cmpop, right: ast.expr) -> None:
        is_large = isinstance(right, ast.Constant) and isinstance(right.value, int) and right.value > 16
        is_hazy = is_large or _is_about(_TIME, left, right) or _is_about(_LIMIT, left, right)
        if type(op) in _ONE_OFF and not is_hazy:
            self._add("off-by-one", node, f"{self._text(left)} {_ONE_OFF[type(op)]} {self._text(right)}")
        elif type(op) in _OPPOSITE and not _is_type_guard(node):
            self._add("negated", node, f"{self._text(left)} {_OPPOSITE[type(op)]} {self._text(right)}")

    def _comprehension(self, node: ast.comprehension) -> None:
        self._expression(node.iter)
        for test in node.ifs:
            if not _is_type_guard(test):
                self._add("filter-dropped", test, "True", f"without the filter `{self._short(test)}`")
            self._expression(test)

    def _arithmetic(self, node: ast.BinOp, left: ast.expr, op: ast.operator, right: ast.expr) -> None:
        if isinstance(op, ast.Add | ast.Sub):
            # Of sums only those with a number: others join texts and lists.
            if isinstance(right, ast.Constant) and isinstance(right.value, int):
                self._add("off-by-one", node, self._text(left))
        elif not _is_about(_TIME, left, right):
            self._add(
                "wrong-operator", node, f"{self._text(left)} {_OTHER_SIGN[type(op)]} {self._text(right)}"
            )

    def _call(self, node: ast.Call) -> None:
        match node:
            case ast.Call(func=ast.Name(id=name)) if name in _OTHER_CALL and not _is_about(_TIME, *node.args):
                self._add("wrong-function", node.func, _OTHER_CALL[name])
            case ast.Call(func=ast.Name(id="max" | "min")):
                pass  # in any order
            case ast.Call(args=[first, second, *_]) if all(
                isinstance(each, ast.Name | ast.Attribute) for each in (first, second)
            ):
                (start, middle), (begin, end) = self._span(first), self._span(second)
                text = self._source[begin:end] + self._source[middle:begin] + self._source[start:middle]
                self._add_between("arguments-swapped", node.lineno, start, end, text)

    def _short(self, node: ast.expr | ast.stmt) -> str:
        return _short(" ".join(self._text(node).split()))


def _short(text: str) -> str:
    return text if len(text) <= 60 else f"{text[:57]}…"


def _own_expressions(statement: ast.stmt) -> Iterator[ast.expr]:
    """What a statement evaluates itself, without its annotation, and nothing of errors and checks."""
    match statement:
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef() | ast.Raise() | ast.Assert():
            return
        case ast.AnnAssign(value=value):
            if value is not None:
                yield value
        case ast.Assign(targets=targets, value=value):
            if not _is_about(_TOLD, *targets):
                yield value
        case ast.Match(subject=subject):
            yield subject
        case _:
            for child in ast.iter_child_nodes(statement):
                if isinstance(child, ast.expr):
                    yield child
                elif isinstance(child, ast.withitem):
                    yield child.context_expr
