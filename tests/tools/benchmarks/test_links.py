"""The benchmark of links knows each job's answer and its least bytes, and reports medians."""

from __future__ import annotations

from dataclasses import replace

import msgspec
import pytest

from tools.benchmarks.links.__main__ import main
from tools.benchmarks.links.answers import expect, is_right
from tools.benchmarks.links.cases import prepare, recipe_of
from tools.benchmarks.links.events import meanwhile
from tools.benchmarks.links.files import HOT_SHARE, PACKED_SHARE, lines_of
from tools.benchmarks.links.least import Volumes, least_bytes, least_s
from tools.benchmarks.links.machines import Traffic
from tools.benchmarks.links.meter import Usage, between_peers
from tools.benchmarks.links.rings import UNLIKE
from tools.benchmarks.links.rows import Point, Row, Setting, curves, table
from tools.benchmarks.processes import CommandFailed

SORT = Volumes(input_bytes=100, shuffle_bytes=100, output_bytes=100)


def generated(job, cache, size_bytes=200_000):
    return prepare(job, recipe_of(job, size_bytes, 200, {}), cache)


def written(folder, **texts):
    for name, text in texts.items():
        (folder / name).write_bytes(text.encode())
    return [folder / name for name in texts]


def a_row(*, wall_s=1.0, side="new", is_right=True):
    setting = Setting(
        job="sort", source="ring", peers=2, rate_mbit=100, input_bytes=100, slots=2, kills=False, side=side
    )
    usage = Usage(
        wall_s=wall_s,
        links=[Traffic(0, 0), Traffic(150, 150), Traffic(150, 150)],
        laptop_cpu_s=1,
        peers_cpu_s=2,
        disk_bytes=600,
        peer_memory_bytes=1,
        task_memory_bytes=1,
    )
    return Row(
        setting=setting,
        usage=usage,
        packed_input_bytes=100,
        least_bytes=200,
        least_s=0.5,
        is_right=is_right,
        was_peer_killed=False,
        load=0.0,
    )


def cells(text):
    head, _, *rows = ([cell.strip() for cell in line.split("|")] for line in text.splitlines())
    return [dict(zip(head, row, strict=True)) for row in rows]


@pytest.mark.parametrize(("peers", "uploads", "least"), [(2, True, 300), (4, False, 200), (8, True, 300)])
def test_a_sort_sends_its_upload_its_shuffle_and_its_output_once_each(peers, uploads, least):
    assert least_bytes(SORT, peers, uploads=uploads) == least


def test_with_one_copy_only_the_shuffle_moves_and_on_one_peer_nothing():
    assert least_bytes(SORT, 4, uploads=False, copies=1) == 75
    assert least_bytes(SORT, 1, uploads=True) == 0


def test_a_round_of_pagerank_needs_at_most_one_sum_from_each_peer_for_a_node():
    star = Volumes(input_bytes=0, output_bytes=0, rounds=1, nodes_by_indegree=((1000, 1),))
    assert least_bytes(star, 4, uploads=False) == 4 * 12 + 8


def test_the_least_time_is_that_of_the_laptops_link_or_of_a_peers():
    assert least_s(200, 100, 100, 10, [1] * 8) == 10
    assert least_s(300, 100, 100, 10, [1, 1]) == 20
    assert least_s(300, 100, 100, 10, [5, 5]) == 10
    assert least_s(250, 0, 0, 10, [1, 1, 0.5]) == 10


def test_an_unlike_ring_is_compared_with_itself_without_its_weakness():
    assert [peer.slots for peer in UNLIKE["small"].plain().peers] == [8, 8]
    assert not UNLIKE["joiner"].plain().has_joiner
    assert not UNLIKE["silence"].plain().silent_s


def test_a_job_that_ends_before_its_event_gives_no_figures():
    with pytest.raises(CommandFailed, match="before the join"), meanwhile("the join", lambda: False, print):
        pass


def test_what_goes_to_the_laptop_is_not_between_peers():
    assert between_peers([Traffic(100, 30), Traffic(120, 100), Traffic(10, 100)]) == 100


def test_generated_lines_compress_as_the_option_for_the_uploads_time_assumes(tmp_path):
    packed_bytes = generated("convert", tmp_path).expected.volumes.input_bytes
    assert packed_bytes / 200_000 == pytest.approx(PACKED_SHARE, abs=0.01)


def test_only_the_second_search_finds_its_input_on_the_peers(tmp_path):
    jobs = ("search", "search-again", "sort", "sort-job")
    first, again, *others = (generated(job, tmp_path).inputs[0].read_bytes() for job in jobs)
    assert first == again
    assert len({first, *others}) == 3


def test_the_join_has_a_hot_key(tmp_path):
    _, orders = generated("join", tmp_path).inputs
    buyers = [line.partition(",")[0] for line in lines_of(orders)]
    assert buyers.count("c00000000") / len(buyers) == pytest.approx(HOT_SHARE, abs=0.07)


def test_a_changed_file_of_the_user_gets_a_new_answer(tmp_path):
    recipe = recipe_of("sort", 0, 0, {"lines": tuple(written(tmp_path, log="b\na\n"))})
    before = prepare("sort", recipe, tmp_path)
    written(tmp_path, log="b\na\nc\n")
    assert prepare("sort", recipe, tmp_path).expected != before.expected


def test_a_sort_is_right_in_any_parts_but_only_in_order(tmp_path):
    expected = expect("sort", written(tmp_path, lines="b\r\nc\na"))
    assert is_right(written(tmp_path, part0="a\n", part1="b\nc\n"), expected)
    assert not is_right(written(tmp_path, part0="b\nc\n", part1="a\n"), expected)


def test_an_index_is_right_in_any_order_but_not_with_a_row_more_or_less(tmp_path):
    expected = expect("index", written(tmp_path, one="\ufeffto be to\n", two="be\n"))
    assert is_right(written(tmp_path, part="to\tone\nbe\tone two\n"), expected)
    assert not is_right(written(tmp_path, part="to\tone\nto\tone\nbe\tone two\n"), expected)
    assert not is_right(written(tmp_path, part="to\tone\n"), expected)


def test_the_table_has_each_sides_medians_and_names_a_wrong_round():
    new, old = cells(table([*(a_row(wall_s=s) for s in (9, 1, 2)), a_row(side="old", is_right=False)]))
    assert (new["time s"], new["× least"], new["disk × input"], new["right"]) == (
        "2.0",
        "1.50",
        "6.0",
        "3 of 3",
    )
    assert old["right"] == "0 of 1, WRONG"


def test_saved_rows_are_shown_again_and_other_sizes_stay_apart(tmp_path, capsys):
    rows = [a_row(), replace(a_row(), setting=replace(a_row().setting, input_bytes=1000))]
    (tmp_path / "rows").write_bytes(msgspec.json.Encoder().encode_lines(rows))
    assert main(["--show", str(tmp_path / "rows")]) == 0
    assert [row["disk × input"] for row in cells(capsys.readouterr().out)] == ["6.0", "0.6"]


def test_a_curve_has_the_median_of_the_right_runs_for_each_size_of_ring():
    on_two = [a_row(wall_s=9), a_row(wall_s=5), a_row(wall_s=6), a_row(wall_s=1, is_right=False)]
    on_eight = replace(a_row(wall_s=3), setting=replace(on_two[0].setting, peers=8))
    found = {
        setting.side: points for setting, points in curves([on_eight, *on_two, a_row(side="old")]).items()
    }
    assert found["new"] == [Point(peers=2, wall_s=6, least_s=0.5), Point(peers=8, wall_s=3, least_s=0.5)]
    assert len(found["old"]) == 1
