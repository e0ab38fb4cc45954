"""What making an order leaves on the disk."""

from unittest.mock import Mock

from p2p.storage.job_files import JobFiles
from p2p.tasks.orders import TaskOrders
from tests.mapreduce.engines.ring.worker.test_worker import PLAN


def test_a_peer_that_only_checks_a_job_s_inputs_makes_no_folder_for_a_stage(tmp_path):
    orders = TaskOrders(me="a", memory_bytes=1, files=JobFiles(str(tmp_path)), store=Mock())
    order = orders.check_order("job", PLAN, (("input", 1),))
    assert order.proofs == str(tmp_path / "job/attempts")
    assert list((tmp_path / "job/attempts").iterdir()) == []
