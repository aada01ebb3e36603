"""Test that the index of staging directories agrees with a listing, or falls back to one."""

import ctypes
import os
import random
import shutil
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final
from unittest import mock

from leasekit.holds.files import listing
from leasekit.holds.files.listing import StagingIndex
from leasekit.holds.files.publish import StagedFile, new_token, staging_path
from leases import LeaseLost
from tests.holds.files.output_fixtures import FakeLeaseClient
from tests.support.settings import encodable
from tests.support.slow import slow

MIN_ENTRIES: Final = 10
STALE: Final = ".report.md.leases-stale"
NFS, FUSE, V9FS, PROC = 0x6969, 0x65735546, 0x01021997, 0x9FA0
IN_UNMOUNT, IN_Q_OVERFLOW, IN_IGNORED = 0x2000, 0x4000, 0x8000
# Reads lines of the form FUNCTION NAME..., and acknowledges each.
OTHER_PROCESS: Final = """
import contextlib, os, sys
for line in sys.stdin:
    function, *names = line.split()
    with contextlib.suppress(OSError):
        getattr(os, function)(*names)
    print(flush=True)
"""


class IndexTestCase(unittest.TestCase):
    """Provide an index and a folder that counts as large."""

    def setUp(self) -> None:
        self.root = Path(tempfile.mkdtemp()).resolve()
        self.addCleanup(shutil.rmtree, self.root)
        threshold = mock.patch.object(listing, "MIN_ENTRIES", MIN_ENTRIES)
        threshold.start()
        self.addCleanup(threshold.stop)
        self.folder = self.make_folder("out")
        self.index = StagingIndex()
        self.addCleanup(self.index.close)

    def make_folder(self, name: str, files: int = MIN_ENTRIES) -> Path:
        folder = self.root / name
        folder.mkdir()
        for number in range(files):
            (folder / f"{number}.txt").touch()
        return folder

    def look_up(self, folder: Path | None = None) -> int:
        """Assert that a lookup equals a listing, and return how often it listed the folder."""
        folder = folder or self.folder
        own = staging_path(str(folder / "job"), new_token())
        os.mkdir(own)
        with mock.patch("os.scandir", wraps=os.scandir) as scandir:
            names = self.index.list_names(own)
        paths = folder.glob(".*.leases-*")
        self.assertCountEqual(names, [p.name for p in paths if p.is_dir() and not p.is_symlink()])
        os.rmdir(own)
        return scandir.call_count

    def assert_always_listed(self, folder: Path | None = None) -> None:
        self.assertEqual([self.look_up(folder) for _ in range(4)], [1, 1, 1, 1])
        self.assertIsNone(self.index._inotify)

    def stage(self, name: str, index: StagingIndex | None) -> StagedFile:
        output = StagedFile(self.folder / name, None)
        output.index = index
        output.stage(FakeLeaseClient(), check_work=lambda: None)
        output.path.write_text("indexed" if index else "listing")
        return output


class PortableTest(IndexTestCase):
    def test_small_folder_is_always_listed(self) -> None:
        self.assert_always_listed(self.make_folder("small", MIN_ENTRIES - 2))

    def test_other_platforms_always_list(self) -> None:
        (self.folder / STALE).mkdir()
        with mock.patch.object(listing, "sys", platform="darwin"):
            self.assert_always_listed()

    def test_missing_folder_raises_file_not_found(self) -> None:
        with self.assertRaises(FileNotFoundError):
            self.index.list_names(str(self.root / "missing" / STALE))

    def test_only_the_staging_directories_of_the_same_file_are_removed(self) -> None:
        kept = ".result.md.leases-a", ".report.md.kept-a", ".report.md.leases-a.leases-b"
        for name in kept:
            (self.folder / name).mkdir()
        for _ in range(3):
            for name in STALE, ".report.md.leases-b-":
                (self.folder / name).mkdir()
            self.stage("report.md", self.index).clean_up()
            self.assertCountEqual([path.name for path in self.folder.glob(".*")], kept)


@unittest.skipUnless(sys.platform == "linux", "inotify requires Linux")
class WatchTestCase(IndexTestCase):
    """Base class for tests that need a watched folder."""

    def setUp(self) -> None:
        super().setUp()
        if listing.file_system_type(str(self.root)) not in listing.LOCAL_FILE_SYSTEMS:
            self.skipTest("the temporary directory is not on a known local file system")

    def warm_up(self, folder: Path | None = None) -> None:
        """Assert that the folder is not indexed yet, and that it is after two listings."""
        self.assertEqual([self.look_up(folder) for _ in range(3)], [1, 1, 0])

    def assert_listed_once_and_discarded(self) -> None:
        self.assertEqual(self.look_up(), 1)
        self.assertIsNone(self.index._inotify)

    @contextmanager
    def around_call(
        self,
        function: str,
        before: Callable[[], object] = lambda: None,
        after: Callable[[], object] = lambda: None,
    ) -> Iterator[None]:
        """Run callbacks around each call of a C library function."""
        real_call = listing.call_libc

        def call(name: str, *args: int | bytes | bytearray) -> int:
            if name != function:
                return real_call(name, *args)
            before()
            result = real_call(name, *args)
            after()
            return result

        with mock.patch.object(listing, "call_libc", call):
            yield


class WatchedFolderTest(WatchTestCase):
    def test_jobs_do_not_list_the_folder(self) -> None:
        self.warm_up()
        with mock.patch("os.scandir", wraps=os.scandir) as scandir, mock.patch("os.fsync"):
            for number in range(20):
                self.stage(f"{number}.md", self.index).publish()
        # rmtree lists each staging directory through a descriptor.
        self.assertEqual([c for c in scandir.call_args_list if not isinstance(c.args[0], int)], [])

    def test_stale_holder_without_an_index_is_fenced(self) -> None:
        self.warm_up()
        for name in "report.md", "two words", encodable("café"):
            stale = self.stage(name, None)
            current = self.stage(name, self.index)
            self.assertRaises(LeaseLost, stale.publish)
            current.publish()
            self.assertEqual((self.folder / name).read_text(), "indexed")

    @slow
    def test_random_changes_by_two_processes_match_a_listing(self) -> None:
        rng = random.Random(1)
        names = [f".{file}.leases-{token}" for file in "ab" for token in ("x", "x-", "y")]
        names += ["plain", ".a.kept-x", "../outside"]
        arities = {"mkdir": 1, "rmdir": 1, "mkfifo": 1, "unlink": 1, "rename": 2, "symlink": 2}
        self.warm_up()
        command = sys.executable, "-c", OTHER_PROCESS
        pipe = subprocess.PIPE
        with subprocess.Popen(
            command, stdin=pipe, stdout=pipe, text=True, cwd=self.folder
        ) as other:
            for _ in range(1000):
                function = rng.choice(list(arities))
                args = rng.sample(names, arities[function])
                if rng.random() < 0.5:
                    print(function, *args, file=other.stdin, flush=True)
                    other.stdout.readline()
                else:
                    with suppress(OSError):
                        getattr(os, function)(*(self.folder / name for name in args))
                if rng.random() < 0.3:
                    self.assertEqual(self.look_up(), 0)

    def test_existing_files_and_symlinks_with_staging_names_are_ignored(self) -> None:
        (self.folder / ".file.leases-a").touch()
        (self.folder / ".link.leases-a").symlink_to(self.root)
        self.warm_up()

    def test_name_that_is_not_utf8_is_tracked(self) -> None:
        self.warm_up()
        try:
            (self.folder / os.fsdecode(b".\xff.leases-a")).mkdir()
        except OSError:
            self.skipTest("the file system requires UTF-8")
        self.assertEqual(self.look_up(), 0)

    def test_events_that_need_several_reads_are_all_applied(self) -> None:
        self.warm_up()
        with mock.patch.object(listing, "READ_BYTES", 300):
            for number in range(30):
                (self.folder / f"{STALE}{number}").mkdir()
            self.assertEqual(self.look_up(), 0)

    def test_directory_created_just_before_the_watch_is_found(self) -> None:
        with self.around_call("inotify_add_watch", before=(self.folder / STALE).mkdir):
            self.warm_up()

    def test_folders_are_tracked_separately(self) -> None:
        second = self.make_folder("second")
        self.warm_up()
        self.warm_up(second)
        (second / STALE).mkdir()
        self.assertEqual((self.look_up(), self.look_up(second)), (0, 0))

    def test_descriptor_is_non_blocking_and_not_inherited(self) -> None:
        self.look_up()
        with mock.patch.object(listing, "_read_events", return_value=[]):
            self.look_up()
        self.assertFalse(os.get_blocking(self.index._inotify.fileno()))
        self.assertFalse(os.get_inheritable(self.index._inotify.fileno()))

    def test_close_releases_all_descriptors_and_is_idempotent(self) -> None:
        before = set(os.listdir("/proc/self/fd"))
        self.warm_up()
        inotify = self.index._inotify
        self.index.close()
        self.index.close()
        self.assertTrue(inotify.closed)
        self.assertLessEqual(set(os.listdir("/proc/self/fd")), before)


class FallbackTest(WatchTestCase):
    def test_replaced_folder_is_listed(self) -> None:
        self.warm_up()
        self.folder.rename(self.root / "old")
        (self.make_folder("out") / STALE).mkdir()
        self.warm_up()
        self.assertEqual(self.look_up(self.root / "old"), 0)

    def test_removed_and_recreated_folder_is_listed(self) -> None:
        self.warm_up()
        shutil.rmtree(self.folder)
        (self.make_folder("out") / STALE).mkdir()
        self.assertEqual(self.look_up(), 1)

    def test_recreated_folder_with_the_same_inode_number_is_watched_again(self) -> None:
        with mock.patch.object(listing, "_identify", return_value=(1, 1)):
            self.warm_up()
            shutil.rmtree(self.folder)
            (self.make_folder("out") / STALE).mkdir()
            self.warm_up()

    def test_folder_replaced_while_the_watch_is_added_keeps_its_own_names(self) -> None:
        other = self.make_folder("other")
        (self.folder / STALE).mkdir()

        def swap() -> None:
            self.folder.rename(self.root / "spare")
            other.rename(self.folder)
            (self.root / "spare").rename(other)

        with self.around_call("inotify_add_watch", before=swap, after=swap):
            self.warm_up()

    def test_network_and_unknown_file_systems_are_always_listed(self) -> None:
        for magic in NFS, FUSE, V9FS, 0:
            with mock.patch.object(listing, "file_system_type", return_value=magic):
                self.assert_always_listed()

    def test_file_system_type_is_read_from_the_kernel(self) -> None:
        self.assertEqual(listing.file_system_type("/proc"), PROC)

    def test_missing_event_for_the_callers_directory_discards_the_index(self) -> None:
        self.warm_up()
        (self.folder / STALE).mkdir()
        with mock.patch.object(listing, "_read_events", return_value=[]):
            self.assert_listed_once_and_discarded()

    def test_each_report_of_lost_events_discards_the_index(self) -> None:
        read_events = listing._read_events
        for mask in IN_UNMOUNT, IN_Q_OVERFLOW, IN_IGNORED:
            self.index.close()
            self.warm_up()
            with mock.patch.object(
                listing, "_read_events", lambda file, m=mask: [*read_events(file), (-1, m, "")]
            ):
                self.assertEqual(self.look_up(), 1)

    @slow
    def test_directory_created_during_a_queue_overflow_is_found(self) -> None:
        limit = int(Path("/proc/sys/fs/inotify/max_queued_events").read_text())
        if limit > 100_000:
            self.skipTest("the event queue is too long to fill")
        self.warm_up()
        own = self.folder / ".job.leases-own"
        own.mkdir()  # before the overflow, so the check for it passes
        paths = self.folder / "0.txt", self.folder / "renamed"
        for number in range(limit // 2 + 1):
            os.rename(paths[number % 2], paths[1 - number % 2])
        (self.folder / STALE).mkdir()
        self.assertCountEqual(self.index.list_names(str(own)), [own.name, STALE])

    def test_endless_events_do_not_block_a_lookup(self) -> None:
        self.warm_up()
        with mock.patch.object(listing, "MAX_READS", 1):
            self.assert_listed_once_and_discarded()

    def test_failed_read_discards_the_index(self) -> None:
        self.warm_up()
        with mock.patch.object(listing, "_read_events", side_effect=OSError):
            self.assert_listed_once_and_discarded()

    def test_failing_or_missing_system_calls_cause_a_listing(self) -> None:
        for function in "statfs", "inotify_init1", "inotify_add_watch":
            libc = ctypes.CDLL(None)
            setattr(libc, function, lambda *_: -1)
            with self.subTest(function), mock.patch("ctypes.CDLL", return_value=libc):
                self.assert_always_listed()
        with mock.patch("ctypes.CDLL", return_value=mock.Mock(spec=[])):
            self.assert_always_listed()

    def test_missing_ctypes_causes_a_listing(self) -> None:
        with mock.patch.dict(sys.modules, ctypes=None):
            self.assert_always_listed()

    def test_interrupt_between_reading_and_applying_events_discards_the_index(self) -> None:
        self.warm_up()
        (self.folder / STALE).mkdir()
        with mock.patch.object(listing, "is_staging_name", side_effect=KeyboardInterrupt):
            self.assertRaises(KeyboardInterrupt, self.index.list_names, str(self.folder / STALE))
        self.warm_up()

    def test_forked_child_leaves_the_events_to_its_parent(self) -> None:
        self.warm_up()
        (self.folder / STALE).mkdir()
        if not (pid := os.fork()):
            status = 1
            try:
                self.warm_up()
                status = 0
            finally:
                os._exit(status)
        self.assertEqual(os.waitpid(pid, 0)[1], 0)
        self.assertEqual(self.look_up(), 0)

    def test_number_of_watches_is_bounded(self) -> None:
        with mock.patch.object(listing, "MAX_FOLDERS", 2):
            for number in range(5):
                self.warm_up(self.make_folder(str(number)))
                info = Path(f"/proc/self/fdinfo/{self.index._inotify.fileno()}").read_text()
                self.assertLessEqual(info.count("inotify wd:"), 2)

    def test_folder_with_too_many_staging_directories_is_always_listed(self) -> None:
        with mock.patch.object(listing, "MAX_NAMES", 3):
            self.warm_up()
            for number in range(3):
                (self.folder / f"{STALE}{number}").mkdir()
            self.assert_always_listed()
