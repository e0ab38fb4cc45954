"""numpy's scalars and arrays as values: bytes with their data type.

numpy is optional, and imported here in tasks only.  A program that reads a result gets Python's own numbers,
and lists instead of arrays unless it has imported numpy.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import prod
from typing import Any, Final

from mapreduce.records.values.kinds import Kind
from mapreduce.records.values.named import in_task, known_numpy

# Data types that Python reads without numpy, as `memoryview` calls them on a little-endian machine.
_FORMATS: Final[dict[str, Any]] = {
    "|b1": "?",
    "|i1": "b",
    "|u1": "B",
    "<i2": "h",
    "<u2": "H",
    "<i4": "i",
    "<u4": "I",
    "<i8": "q",
    "<u8": "Q",
    "<f4": "f",
    "<f8": "d",
}
# Kinds of data types whose bytes are the value itself, and not a pointer to it.
_BYTES_ARE_VALUES: Final = frozenset("biufcmMSUV")
# Kinds of data types whose scalars have an equal among Python's numbers, strings and bytes.
_HAVE_PLAIN: Final = frozenset("biufSU")


def kind_of_numpy(value_type: type) -> tuple[type, Kind]:
    """Return the class that the values of a type of numpy's arrive as, and how they travel."""
    bases = {base.__name__: base for base in value_type.__mro__}
    if "generic" in bases:
        return value_type, Kind("numpy scalar", 30, _scalar_apart, is_atom="void" not in bases)
    if "MaskedArray" in bases:
        base = bases.get("MaskedConstant") or bases.get("mvoid") or bases["MaskedArray"]
        return base, Kind("masked array", 32, _masked_apart)
    if "matrix" in bases:
        return bases["matrix"], Kind("numpy array", 33, _array_apart)
    return bases["ndarray"], Kind("numpy array", 31, _array_apart)


def _scalar_apart(value: Any) -> list[Any]:
    dtype = value.dtype
    if dtype.str in _FORMATS:
        return [dtype.str, value.tobytes()]
    return _array_apart(value)


def _array_apart(value: Any) -> list[Any]:
    """Return [data type, bytes, shape, whether it is in Fortran's order, elements if no bytes say them]."""
    import numpy

    array = numpy.asarray(value)
    dtype = array.dtype
    by_column = bool(array.flags.f_contiguous and not array.flags.c_contiguous)
    if dtype.kind not in _BYTES_ARE_VALUES or dtype.hasobject:
        return ["", b"", list(array.shape), by_column, array.tolist()]
    data = array.tobytes("F" if by_column else "C")
    if dtype.str in _FORMATS:
        return [dtype.str, data, list(array.shape), by_column]
    simpler = {"c": str, "f": float}.get(dtype.kind)
    plain = (array if simpler is None else array.astype(simpler)).tolist()
    return [numpy.lib.format.dtype_to_descr(dtype), data, list(array.shape), by_column, plain]


def _masked_apart(value: Any) -> list[Any]:
    """Return [data, mask, fill value, whether the mask is hard]; [] for `numpy.ma.masked`."""
    import numpy

    if value is numpy.ma.masked:
        return []
    return [value.data, numpy.ma.getmaskarray(value), _array_apart(value.fill_value), value.hardmask]


def _masked_built(content: list[Any]) -> Any:
    numpy = known_numpy()
    if numpy is None:
        return _with_gaps(*content[:2]) if content else None
    if not content:
        return numpy.ma.masked
    data, mask, fill, is_hard = content
    return numpy.ma.MaskedArray(data, mask, fill_value=_array_built(fill), hard_mask=is_hard)


def _with_gaps(data: Any, mask: Any) -> Any:
    """Return nested lists with None for what is masked, as `tolist` does."""
    if isinstance(mask, list | tuple):
        return type(mask)(map(_with_gaps, data, mask))
    return None if mask else data


def _matrix_built(content: list[Any]) -> Any:
    numpy = known_numpy()
    return _array_built(content) if numpy is None else _array_built(content).view(numpy.matrix)


def _scalar_built(content: list[Any]) -> Any:
    """Return a scalar in tasks, and Python's own number elsewhere, which json and others take as well."""
    if len(content) > 2:
        found = _array_built(content)
        if not hasattr(found, "dtype"):
            return found
        return found[()] if in_task() or found.dtype.kind not in _HAVE_PLAIN else found.item()
    name, data = content
    numpy = known_numpy() if in_task() else None
    if numpy is None:
        return _elements(name, data)[0]
    return numpy.frombuffer(data, name)[0]


def _array_built(content: list[Any]) -> Any:
    descr, data, shape, by_column, *plain = content
    numpy = known_numpy()
    if numpy is None:
        if plain:
            return plain[0]
        return _nested(_elements(descr, data), shape, by_column)
    order = "F" if by_column else "C"
    if descr == "":
        array = numpy.empty(shape, object, order)
        flat = plain[0]
        for _ in range(len(shape) - 1):
            flat = [item for row in flat for item in row]
        array[...] = numpy.fromiter(flat if shape else [flat], object, prod(shape)).reshape(shape)
        return array
    dtype = numpy.lib.format.descr_to_dtype(descr)
    return numpy.ndarray(shape, dtype, data, order=order).copy(order)


def _elements(dtype: str, data: bytes) -> list[Any]:
    return memoryview(data).cast(_FORMATS[dtype]).tolist()


def _nested(flat: list[Any], shape: Sequence[int], by_column: bool) -> Any:
    """Return elements as the nested lists that an array's `tolist` gives."""
    if not shape:
        return flat[0]
    if len(shape) == 1:
        return flat
    if by_column:
        step = shape[0]
        return [_nested(flat[index::step], shape[1:], True) for index in range(step)]
    step = prod(shape[1:])
    return [_nested(flat[index * step : (index + 1) * step], shape[1:], False) for index in range(shape[0])]


BUILT: Final[dict[int, Callable[[Any], Any]]] = {
    30: _scalar_built,
    31: _array_built,
    32: _masked_built,
    33: _matrix_built,
}
