"""Keep the warnings that tests provoke out of the test runner's output."""

import logging
import unittest


def silence_logger(test: unittest.TestCase) -> None:
    """Discard the records of the `leasekit` logger until the test ends. `assertLogs` sees them."""
    logger = logging.getLogger("leasekit")
    null_handler = logging.NullHandler()
    logger.addHandler(null_handler)
    test.addCleanup(logger.removeHandler, null_handler)
    logger.propagate = False
    test.addCleanup(setattr, logger, "propagate", True)
