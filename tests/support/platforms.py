"""Tests that `python test_leases.py` skips on Windows, by reason.

A name is a module, a class or a method in this package. Tests with their own skip decorator are
not listed.
"""

from __future__ import annotations

import os
import pkgutil
import tempfile
import unittest
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from types import ModuleType

POSIX_ONLY = {
    "`leases run` and `leases work` require POSIX": """
        cli.test_check.DamageTest.test_lost_attempt_is_repaired_by_reconcile
        cli.test_check.DamageTest.test_output_is_bounded_and_escaped
        cli.test_check.HealthyTest.test_passes_after_each_subcommand_and_changes_no_file
        cli.test_command_line.ArgumentsTest.test_a_database_is_never_guessed
        cli.test_command_line.ArgumentsTest.test_a_reader_may_stop_reading
        cli.test_command_line.ArgumentsTest.test_each_verb_explains_itself
        cli.test_command_line.ArgumentsTest.test_help_lists_environment_and_exit_statuses
        cli.test_command_line.ArgumentsTest.test_wrong_words_change_nothing
        cli.test_command_line.MessageTest.test_a_damaged_database_is_named
        cli.test_command_line.MessageTest.test_a_mistake_of_ours_is_none_of_command
        cli.test_command_line.MessageTest.test_a_status_is_given_also_where_nobody_reads
        cli.test_command_line.MessageTest.test_it_can_be_told_in_any_encoding
        cli.test_command_line.MessageTest.test_without_a_database_each_verb_says_so_in_one_line
        cli.test_command_line.MessageTest.test_without_streams_it_works
        lease.test_outage.WaitingCommandTest
        queue.test_queue_outage.SignalTest
        cli.test_run
        cli.test_run_signals
        cli.test_status.ScreenTest.test_long_and_wide_names_and_errors_fit
        cli.test_backup_and_reconcile.BackupTest
        cli.test_backup_and_reconcile.ReconcileTest.test_no_epoch_is_granted_twice_after_a_restore
        cli.test_work.CancelTest.test_its_command_is_ended
        cli.test_work.CancelTest.test_its_holder_is_told_so
        cli.test_work.CancelTest.test_one_that_is_no_job_is_free_at_once
        cli.test_work.CancelTest.test_what_can_be_neither_cancelled_nor_retried
        cli.test_work.ForgetTest
        cli.test_work.SignalTest
        cli.test_work.WorkTest
    """,
    "`edit` requires POSIX": """
        files.test_edit
        cli.test_edit_command
        files.test_swap.SystemTest
    """,
    "it requires POSIX signals or a pseudo-terminal": """
        experiment.test_standalone.StandaloneOutputTest.test_pause_option_selects_signals
        cli.test_command_line.MessageTest.test_an_interrupt_is_no_error
        cli.test_suspension
        cli.test_terminal
        cli.test_work.AddTest.test_on_a_terminal_it_says_that_it_reads
    """,
    "it requires a POSIX shell": """
        cli.test_check.DamageTest.test_printed_steps_work_with_a_backup
        cli.test_check.DamageTest.test_printed_steps_work_without_a_backup
        experiment.test_process_adapter.ProtocolTest.test_response_length_is_limited
        experiment.test_process_adapter.ProtocolTest.test_valid_response_is_decoded
        experiment.test_process_adapter.ProtocolTest.test_errors_are_raised_and_transient_failures_retried
        experiment.test_process_adapter.ProtocolTest.test_invalid_response_error_quotes_request_and_response
        experiment.test_process_adapter.ProtocolTest.test_both_scripts_report_a_protocol_error_in_one_line
        experiment.test_process_adapter.ProtocolTest.test_response_type_is_checked_for_each_call
        experiment.test_process_adapter.ProtocolTest.test_program_must_exit_silently_at_end_of_input
        experiment.test_process_adapter.ProtocolTest.test_missing_response_is_diagnosed
        experiment.test_process_adapter.ProtocolTest.test_exit_before_a_request_is_reported
    """,
    "it requires POSIX file permissions": """
        cli.test_check.SalvageTest.test_queue_application_data_and_settings_are_kept
        files.test_publish.KeptTest.test_a_mode_that_forbids_reading_stays
        files.test_publish.KeptTest.test_the_mode_stays
        files.test_publish.RefusedTest.test_a_folder_that_may_not_be_written_is_refused_before_the_work
    """,
    "it uses fork, fcntl, pread or fsync on a directory": """
        core.test_other_platforms.WindowsModelTest
        project.test_guides.GuideCodeTest.test_publish_rejects_the_file_of_a_stale_epoch
    """,
    "Windows cannot rename or delete an open file": """
        lease.test_lease_loss.LossTest.test_file_stays_fenced_after_the_database_is_replaced
        core.test_replaced_file.ReplacedFileTest.test_link_to_the_same_file_is_not_a_replacement
    """,
    "Windows allows no colon in a file name": """
        core.test_opening.OpeningTest.test_path_object_named_memory_is_a_file
        core.test_opening.OpeningTest.test_memory_database_ignores_a_file_named_memory
    """,
}
NEED_SYMLINKS = """
    core.test_online_backup.OnlineBackupTest.test_backup_of_an_open_database_has_all_completed_work
    experiment.test_experiment_cli.ExperimentCommandTest.test_save_follows_symlinks
    files.test_publish.NameTest.test_a_link_stays_a_link
    files.test_publish.NameTest.test_another_file_of_a_like_name_is_left_alone
    files.test_publish.NameTest.test_every_path_to_a_file_leads_to_one_lease
    files.test_publish.RefusedTest.test_work_that_made_no_regular_file_is_refused
    queue.test_worker.CancelTest.test_cancel_removes_the_staging_directory_behind_a_symlink
    cli.test_status.WritesNothingTest.test_one_in_use_is_read_with_its_log_through_a_link_too
    core.test_busy_timeout.SelfDeadlockTest.test_self_deadlock_is_detected_through_a_symlink
"""


def can_symlink() -> bool:
    """Return whether symbolic links work. Windows requires a privilege; Wine ignores the call."""
    with tempfile.TemporaryDirectory() as directory:
        link = Path(directory, "link")
        with suppress(OSError):
            link.symlink_to("target")
        return link.is_symlink()


def resolve(name: str) -> Iterator[tuple[type, str]]:
    """Yield the class and method name of each test that `name` covers."""
    target = pkgutil.resolve_name(f"tests.{name}")
    if isinstance(target, ModuleType):
        for member, value in vars(target).items():
            if isinstance(value, type) and value.__module__ == target.__name__:
                yield from resolve(f"{name}.{member}")
    elif isinstance(target, type):
        yield from ((target, method) for method in dir(target) if method.startswith("test"))
    else:
        case, _, method = name.rpartition(".")
        yield pkgutil.resolve_name(f"tests.{case}"), method


def skip_unsupported() -> None:
    """On Windows, mark the listed tests as skipped."""
    if os.name != "nt":
        return
    skipped = dict(POSIX_ONLY)
    if not can_symlink():
        skipped["symbolic links are unavailable"] = NEED_SYMLINKS
    for reason, names in skipped.items():
        for name in names.split():
            for case, method in resolve(name):
                setattr(case, method, unittest.skip(reason)(getattr(case, method)))
