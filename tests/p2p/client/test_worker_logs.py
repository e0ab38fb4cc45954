"""A client shows each text and log record that a peer holds once, and marks the gaps."""

import logging
from types import SimpleNamespace

from mapreduce.packing.user_code.inherited.log_records import as_text, encode, fields_of
from mapreduce.tasks.parent.child_output import Logged, Printed
from p2p.client.receiving.follower import WorkerLogs
from p2p.messages.jobs import AskLogs
from p2p.tasks import job_logs

JOB = "ab"


class OnePeer:
    def __init__(self):
        self.logs = job_logs.JobLogs()
        self.under_way = {}
        self.shown = []
        self.reader = WorkerLogs(self, JOB, self.show, now=0)

    def show(self, entry):
        self.shown.append(as_text(entry.record).removeprefix("ERROR:app:") or entry.text)

    def request_logs(self, _address, question):
        self.under_way[7] = self.logs.answer(question, "1")
        return 7

    def arrived_logs(self):
        arrived, self.under_way = self.under_way, {}
        return arrived

    def known_members(self):
        return self.members()

    def members(self):
        return [SimpleNamespace(id="1", session=0, address="", status=SimpleNamespace(in_ring=True))]

    def gather(self, questions, *_):
        return [self.logs.answer(question, "1") for _, question in questions]

    def log(self, numbers):
        for number in numbers:
            record = logging.LogRecord("app", logging.ERROR, "", 0, number, (), None)
            self.logs.take(JOB, Logged(encode(fields_of(record))))


def test_records_and_texts_come_once_and_in_order_over_many_answers(monkeypatch):
    monkeypatch.setattr(job_logs, "ANSWER_BYTES", 2000)
    peer = OnePeer()
    peer.log(range(100))
    peer.reader.catch_up()
    peer.logs.take(JOB, Printed("100"))
    peer.log(range(101, 120))
    peer.reader.finish()
    assert peer.shown == list(map(str, range(120)))


def test_a_line_is_shown_while_the_job_runs():
    peer = OnePeer()
    peer.logs.add(JOB, "begun")
    peer.reader.poll(1.0)
    peer.reader.poll(1.1)
    assert peer.shown == ["begun"]


def test_a_late_answer_repeats_nothing():
    peer = OnePeer()
    peer.logs.add(JOB, "begun")
    peer.reader.poll(1.0)
    peer.reader.catch_up()
    peer.reader.poll(1.1)
    assert peer.shown == ["begun"]


def test_a_log_that_was_evicted_is_read_from_its_new_beginning():
    peer = OnePeer()
    peer.logs.add(JOB, "before")
    peer.reader.catch_up()
    for other in range(job_logs.MAX_LOGS):
        peer.logs.add(str(other), "")
    peer.logs.add(JOB, "after")
    peer.reader.finish()
    assert peer.shown == ["before", "after"]


def test_a_full_peer_drops_the_oldest_entries_and_the_client_counts_them(monkeypatch):
    monkeypatch.setattr(job_logs, "MAX_ENTRIES_BYTES", 2000)
    peer = OnePeer()
    peer.log(range(20))
    peer.reader.finish()
    notice, *kept = peer.shown
    missed = 20 - len(kept)
    assert f" {missed} texts or log records" in notice
    assert kept == list(map(str, range(missed, 20)))


def test_a_client_that_asks_for_no_records_gets_them_as_text():
    peer = OnePeer()
    peer.log([7])
    assert peer.logs.answer(AskLogs(number=0, job=JOB), "1").text == "ERROR:app:7"
