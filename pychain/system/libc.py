"""Finds optional functions of the C library. A Python that was built without libffi has no ctypes to call them."""

from collections.abc import Callable


def find_c_function(name: str, *parameters: str) -> Callable[..., int] | None:
    """Returns a function of the C library, or None if the library lacks it or Python lacks ctypes.

    parameters: the names of the parameters' types in ctypes, such as `c_size_t`.
    """
    try:
        import ctypes  # most commands never need it

        function = getattr(ctypes.CDLL(None), name)
    except ImportError, AttributeError:
        return None
    function.argtypes = [getattr(ctypes, each) for each in parameters]
    found: Callable[..., int] = function
    return found
