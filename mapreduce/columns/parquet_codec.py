"""Opens pyarrow's Parquet reader and writer.

Importing `pyarrow.parquet` loads the clients of three cloud stores and OpenSSL, a tenth of a small job.
With a version of pyarrow whose defaults are listed here, the compiled classes behind it are used directly.
"""

from __future__ import annotations

from typing import Any

import pyarrow as pa

# A test compares both ways.
IS_KNOWN = pa.__version__.startswith("27.")
_READER_DEFAULTS = {"arrow_extensions_enabled": True}
_WRITER_DEFAULTS = {
    "version": "2.6",
    "use_dictionary": True,
    "write_statistics": True,
    "writer_engine_version": "V2",
    "data_page_version": "2.0",
    "use_compliant_nested_type": True,
    "use_deprecated_int96_timestamps": False,
    "store_schema": True,
    "min_compression_savings": 0.01,
}


def open_reader(file: Any, **options: Any) -> Any:
    """Return `pyarrow.parquet.ParquetFile(file, **options).reader`."""
    if not IS_KNOWN:
        from pyarrow.parquet import ParquetFile

        return ParquetFile(file, **options).reader
    from pyarrow._parquet import ParquetReader

    reader = ParquetReader()
    reader.open(file, **_READER_DEFAULTS | options)
    return reader


def open_writer(file: Any, schema: pa.Schema, **options: Any) -> Any:
    """Return what has the `write_table` and `close` of `pyarrow.parquet.ParquetWriter`."""
    if not IS_KNOWN:
        from pyarrow.parquet import ParquetWriter

        return ParquetWriter(file, schema, **options)
    from pyarrow._parquet import ParquetWriter

    return ParquetWriter(file, schema, **_WRITER_DEFAULTS | options)
