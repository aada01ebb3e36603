"""File digests, writer detection and atomic exchange on a real file system."""

import errno
import os
import signal
import sys
import threading
import unittest
from contextlib import suppress
from unittest import mock

from leasekit.holds.files import swap
from leasekit.holds.files.swap import OPEN_FOR_WRITING, file_digest
from tests.support.holds import HoldTestCase


class SystemCallTest(HoldTestCase):
    """The real system calls behave as the model in test_swap_interleavings.py assumes."""

    def setUp(self) -> None:
        super().setUp()
        self.file.write_text("old")
        self.new = self.folder / "new.md"
        self.new.write_text("new")

    def test_digest_covers_more_than_the_first_chunk(self) -> None:
        for path, last in (self.file, b"a"), (self.new, b"b"):
            path.write_bytes(bytes(swap.CHUNK_BYTES) + last)
        self.assertNotEqual(file_digest(self.file), file_digest(self.new))

    @unittest.skipUnless(os.path.isdir("/proc/self/fd"), "it counts descriptors in /proc")
    def test_interrupted_probe_leaks_no_descriptor(self) -> None:
        def interrupt_after_open(_frame, event, function):  # also in the standard library
            if event == "c_return" and function is os.open:
                raise TimeoutError

        before = len(os.listdir("/proc/self/fd"))
        self.addCleanup(sys.setprofile, sys.getprofile())
        sys.setprofile(interrupt_after_open)
        with suppress(TimeoutError):
            swap.can_exchange(str(self.folder))
        self.assertLessEqual(len(os.listdir("/proc/self/fd")), before)

    def test_non_regular_file_has_no_digest(self) -> None:
        link = self.folder / "link"
        pipe = self.folder / "pipe"
        link.symlink_to(self.file)
        os.mkfifo(pipe)
        previous_handler = signal.signal(
            signal.SIGALRM, lambda *_: self.fail("blocked on the FIFO")
        )
        self.addCleanup(signal.signal, signal.SIGALRM, previous_handler)
        self.addCleanup(signal.alarm, 0)
        signal.alarm(10)
        self.assertEqual(
            [file_digest(path) for path in (link, pipe, self.folder)], [swap.NOT_A_FILE] * 3
        )

    @unittest.skipUnless(hasattr(signal, "sigtimedwait"), "it requires Linux")
    def test_writer_that_opens_during_the_read_is_blocked_and_detected(self) -> None:
        def start_writer(_: bytes) -> None:
            writer.start()
            self.wait_until(lambda: on_lease_break.called)

        on_lease_break = mock.Mock()
        writer = threading.Thread(target=self.file.write_text, args=["new"])
        previous_handler = signal.signal(signal.SIGURG, on_lease_break)
        self.addCleanup(signal.signal, signal.SIGURG, previous_handler)
        with mock.patch.object(swap, "sha256") as digest:
            digest().update = start_writer
            self.assertEqual(file_digest(self.file, check_writers=True), OPEN_FOR_WRITING)
        writer.join()
        self.assertEqual(self.file.read_text(), "new")

    def test_writers_are_ignored_unless_the_check_is_requested_and_supported(self) -> None:
        digest = file_digest(self.file)
        with self.file.open("a"):
            self.assertEqual(file_digest(self.file), digest)
        with mock.patch("fcntl.fcntl", side_effect=OSError(errno.EINVAL, "no leases here")):
            self.assertEqual(file_digest(self.file, check_writers=True), digest)

    def test_exchange_does_not_recreate_a_deleted_file(self) -> None:
        self.file.unlink()
        self.assertRaises(FileNotFoundError, swap.exchange, str(self.new), str(self.file))
        self.assertTrue(self.new.exists())

    def test_exchange_uses_renameatx_np_on_macos(self) -> None:
        libc = mock.Mock(spec=["renameatx_np"])
        libc.renameatx_np.return_value = 0
        with mock.patch("ctypes.CDLL", return_value=libc):
            self.assertTrue(swap.exchange("new", "file"))
