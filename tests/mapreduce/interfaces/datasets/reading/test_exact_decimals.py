"""A declared decimal keeps its digits, although a table would give it 18 places."""

from decimal import Decimal

import ringreduce as rr


def test_decimals_of_a_csv_file_are_sorted_as_they_are_written(tmp_path):
    texts = ["0.1234567890123456789012", "1.50", "2"]
    (tmp_path / "in.csv").write_text("name,price\n" + "".join(f"x,{text}\n" for text in reversed(texts)))
    with rr.session(inline=True):
        rows = rr.read_csv(tmp_path / "in.csv", types={"price": Decimal}).sort("price").collect()
    assert [str(row["price"]) for row in rows] == texts
