"""A handler or an effect's function is rejected only if Python would reject its call."""

import functools
import inspect
import unittest
from functools import partial, wraps
from itertools import product
from types import MethodType
from unittest import mock

from leasekit.util.callables import may_take_one_argument

FUNCTIONS = (
    lambda: None,
    lambda a: None,
    lambda a=0: None,
    lambda a, b: None,
    lambda a, b=0: None,
    lambda a, b, c: None,
    lambda a, b=0, c=0: None,
    lambda *rest: None,
    lambda a, b, *rest: None,
    lambda *, b: None,
    lambda a, *, b: None,
    lambda a, *, b=0: None,
    lambda a, /, **rest: None,
    lambda a, b, **rest: None,
    lambda **rest: None,
)
BINDERS = [
    lambda function: function,
    lambda function: MethodType(function, "self"),
    lambda function: partial(function, 0),
    lambda function: partial(function, a=0),
    lambda function: partial(function, b=0),
    lambda function: type("Callable", (), {"__call__": function})(),
    lambda function: partial(function, functools.Placeholder, 0),
]


def can_call(function):
    try:
        function("argument")
    except TypeError:
        return False
    return True


class SignatureTest(unittest.TestCase):
    def test_function_that_can_be_called_is_never_rejected(self):
        for function, inner, outer in product(FUNCTIONS, BINDERS, BINDERS):
            bound = outer(inner(function))
            if can_call(bound):
                self.assertTrue(may_take_one_argument(bound), (inspect.signature(function), bound))

    def test_missing_surplus_and_repeated_arguments_are_found(self):
        for function, bind in product(FUNCTIONS, BINDERS[:6]):
            bound, signature = bind(function), inspect.signature(function)
            if signature.parameters.keys() >= getattr(bound, "keywords", {}).keys():
                self.assertEqual(may_take_one_argument(bound), can_call(bound), (signature, bound))

    def test_declared_signature_does_not_count(self):
        @wraps(lambda connection, held: None)
        def supply_connection(held):
            pass

        supply_connection.__signature__ = inspect.Signature()
        for function in supply_connection, mock.Mock(spec=lambda: None), str, len:
            self.assertTrue(may_take_one_argument(function), function)

    def test_lazy_object_is_not_evaluated(self):
        class Lazy:
            def __getattribute__(self, name):
                raise AssertionError(name)

            def __call__(self, *arguments):
                pass

        self.assertTrue(may_take_one_argument(Lazy()))
        self.assertTrue(may_take_one_argument(partial(lambda lazy, held: None, Lazy())))
