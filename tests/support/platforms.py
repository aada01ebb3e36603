"""Tests that `python test_leases.py` skips on Windows, by reason.

A name is a module, a class or a method in this package. Tests with their own skip decorator are
not listed.
"""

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
        cli.test_command_line.ArgumentsTest.test_empty_or_relative_leases_db_is_rejected
        cli.test_command_line.ArgumentsTest.test_broken_stdout_pipe_exits_silently
        cli.test_command_line.ArgumentsTest.test_every_subcommand_has_help
        cli.test_command_line.ArgumentsTest.test_help_lists_environment_and_exit_statuses
        cli.test_command_line.ArgumentsTest.test_invalid_arguments_are_usage_errors
        cli.test_command_line.MessageTest.test_error_names_the_damaged_database
        cli.test_command_line.MessageTest.test_internal_error_exits_125_with_a_traceback
        cli.test_command_line.MessageTest.test_broken_stderr_pipe_does_not_change_the_exit_status
        cli.test_command_line.MessageTest.test_unencodable_characters_are_escaped
        cli.test_command_line.MessageTest.test_unset_leases_db_is_a_one_line_usage_error
        cli.test_command_line.MessageTest.test_run_works_with_closed_standard_streams
        holds.test_outage.WaitingCommandTest
        queue.worker.test_queue_outage.SignalTest
        cli.test_effect_command
        cli.test_effect_replay
        cli.test_run
        cli.test_run_cleanup
        cli.test_run_signals
        cli.test_status.TableTest.test_long_and_wide_names_and_errors_fit_and_names_stay_whole
        cli.test_backup.BackupTest
        cli.test_reconcile_command.ReconcileTest.test_no_epoch_is_granted_twice_after_a_restore
        cli.test_work.CancelTest.test_command_of_a_cancelled_job_is_terminated
        cli.test_work.CancelTest.test_cancelled_run_reports_the_cancellation
        cli.test_work.CancelTest.test_cancelled_run_frees_its_name_immediately
        cli.test_work.CancelTest.test_cancel_and_retry_reject_completed_and_unknown_jobs
        cli.test_work.ForgetTest
        cli.test_work.SignalTest
        cli.test_work.WorkTest
        cli.test_work_concurrency
        cli.test_payloads.CommandFilesTest
        cli.test_stdout
        records.test_migration.NewerSchemaTest.test_commands_are_refused
        records.test_migration.ReadOnlyTest.test_commands_do_not_change_a_new_queue
        records.test_migration.ReadOnlyTest.test_holds_and_repairs_do_not_migrate_the_first_version
        records.test_migration.ReadOnlyTest.test_holds_and_repairs_do_not_migrate_the_fourth_version
        records.test_migration.FirstUseTest.test_run_once_sees_a_cancelled_job_during_the_migration
        records.test_migration.FirstUseTest.test_each_command_that_changes_the_queue_migrates_it
        records.test_migration.FirstUseTest.test_worker_that_looks_for_its_queue_migrates_it
    """,
    "`edit` requires POSIX": """
        holds.files.test_edit
        holds.files.test_edit_leases
        holds.files.test_unpublished_copies
        cli.test_edit_command
        cli.test_edit_durability
        cli.test_edit_merge
        holds.files.test_swap.SystemCallTest
    """,
    "it requires POSIX signals or a pseudo-terminal": """
        experiment.test_standalone.StandaloneOutputTest.test_pause_option_selects_signals
        cli.test_command_line.MessageTest.test_sigint_prints_no_traceback
        cli.test_lock_holder
        cli.test_suspension
        cli.test_terminal
        cli.test_work.AddTest.test_prompt_is_shown_on_a_terminal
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
        cli.test_salvage.SalvageTest.test_queue_application_data_and_settings_are_kept
        holds.files.test_publish.ReplacementTest.test_write_only_mode_is_preserved
        holds.files.test_publish.ReplacementTest.test_mode_is_preserved
        holds.files.test_publish.UnusableOutputTest.test_unwritable_directory_is_rejected_before_the_block
    """,
    "it uses fork, fcntl, pread or fsync on a directory": """
        core.test_other_platforms.WindowsModelTest
        project.test_guides.GuideCodeTest.test_publish_rejects_the_file_of_a_stale_epoch
    """,
    "Windows cannot rename or delete an open file": """
        holds.test_lease_loss.LossTest.test_file_stays_fenced_after_the_database_is_replaced
        core.test_replaced_file.ReplacedFileTest.test_link_to_the_same_file_is_not_a_replacement
    """,
    "on Windows, SQLite gives a link to a database its own WAL": """
        cli.test_status.ReadOnlyTest.test_wal_is_read_through_a_symlink
        core.test_busy_timeout.SelfDeadlockTest.test_self_deadlock_is_detected_through_a_symlink
    """,
    "Windows allows no colon in a file name": """
        core.test_opening.OpeningTest.test_path_object_named_memory_is_a_file
        core.test_opening.OpeningTest.test_memory_database_ignores_a_file_named_memory
    """,
}
NEED_SYMLINKS = """
    experiment.test_experiment_cli.ExperimentCommandTest.test_save_follows_symlinks
    holds.files.test_publish.OutputPathTest.test_symlink_is_followed_and_preserved
    holds.files.test_publish.OutputPathTest.test_paths_that_resemble_staging_directories_are_kept
    holds.files.test_publish.OutputPathTest.test_all_paths_to_a_file_share_one_lease
    holds.files.test_publish.UnusableOutputTest.test_non_regular_staged_output_is_rejected
    queue.worker.test_worker.CancelTest.test_cancel_removes_the_staging_directory_behind_a_symlink
    queue.worker.test_worker.CancelTest.test_job_cancelled_while_staging_behind_a_symlink_does_not_start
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
