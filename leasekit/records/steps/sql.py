"""The SQL for steps. `leasekit.backends.base.Dialect` explains the placeholders."""

from typing import Final

from leasekit.records.events.sql import INSERT_EVENT
from leasekit.records.jobs.sql import (
    HAS_NO_CALL,
    INTENTS_OF,
    IS_SUPPORTED,
    JOB_COLUMNS,
    LEASE_AND_SINK_COLUMNS,
    LOCK_JOB,
)
from leasekit.records.jobs.transitions import OpenIntent
from leasekit.records.leases.grants import FROM_NAME, GET_LEASE
from leasekit.records.schema import EFFECT_TABLE

HAS_EFFECT_TABLE: Final = f"SELECT 1 FROM {{tables}} WHERE name = '{EFFECT_TABLE}'"
HAS_EFFECTS: Final = "SELECT 1 FROM leases_effect LIMIT 1"
LOCK_LEASE: Final = GET_LEASE + " {for_update}"
# In the order in which the queue updates these rows.
LOCK_JOB_AND_SINK: Final = LOCK_JOB, "SELECT 1 FROM sink WHERE resource = {name} {for_update}"
LOCK_NAME: Final = *LOCK_JOB_AND_SINK, LOCK_LEASE
EFFECT_COLUMNS: Final = """
operation_id, effect.state, attempt, first_open_attempt, may_repeat, was_reported, was_resolved,
effect.epoch, call_id, effect.result_error, effect.result, binding
"""
_STEP_COLUMNS: Final = EFFECT_COLUMNS.replace("effect.", "")
_EXCLUDED_STEP: Final = " ".join(f"excluded.{column}" for column in _STEP_COLUMNS.split())
_COLUMNS_OF_JOB: Final = " ".join(f"job.{column}" for column in JOB_COLUMNS.split()[1:])
# One row, even if the name is not a job or the step is new. It omits the job's OpenIntent, which
# would read every step.
GET_STEP: Final = f"""
{{frequent}}
SELECT {_COLUMNS_OF_JOB}, {LEASE_AND_SINK_COLUMNS}, {OpenIntent.NONE.value},
    EXISTS (SELECT 1 {INTENTS_OF} {{name}} AND intent.step <> {{step}} AND NOT {HAS_NO_CALL}),
    {EFFECT_COLUMNS}
{FROM_NAME} LEFT JOIN leases_queue AS job ON job.name = {{name}}
LEFT JOIN leases_effect AS effect ON effect.name = {{name}} AND effect.step = {{step}}
"""
_NEW_STEP: Final = """
{key}, {state}, {attempt}, {first_open_attempt}, {may_repeat}, {was_reported}, {was_resolved},
{epoch}, {call_id}, {result_error}, {result}, {binding}
"""
SAVE_EFFECT: Final = f"""
{{frequent}} INSERT INTO leases_effect (name, step, {_STEP_COLUMNS})
VALUES ({{name}}, {{step}}, {_NEW_STEP})
ON CONFLICT (name, step) DO UPDATE SET ({_STEP_COLUMNS}) = ({_EXCLUDED_STEP})
"""
# Until a step is done, `result_error` says how its latest call failed.
SET_CALL_ERROR: Final = """
UPDATE leases_effect SET result_error = {error}
WHERE name = {name} AND step = {step} AND state = 'open' AND call_id = {call_id}
"""
LIST_UNDONE_STEPS: Final = """
SELECT step FROM leases_effect WHERE name = {name} AND state <> 'done' AND binding LIKE {pattern}
"""
LACKS_RESULT: Final = "effect.state = 'done' AND effect.result_error IS NOT NULL"
GET_MISSING_RESULT: Final = f"""
SELECT name, step, attempt, result_error FROM leases_effect AS effect
WHERE name = {{name}} AND {LACKS_RESULT} ORDER BY epoch DESC, step LIMIT 1
"""
CLEAR_REPEATABLE_STEPS: Final = f"""
UPDATE leases_effect AS effect SET state = 'cleared'
WHERE {LACKS_RESULT} AND may_repeat = 1 AND name IN
"""  # and a list

# ---- Changing a step in one statement of PostgreSQL; see `leasekit.records.steps.compare_and_swap`

# Less than the shortest response timeout. An intent that a pooler or the network has held up must
# not be stored after its caller has given up, and has found nothing to withdraw.
MAX_SWAP_DELAY_MS: Final = 1000

# CASE takes the locks in the order of LOCK_NAME. After a wait, each query sees the latest row.
_IS_AS_EXPECTED: Final = f"""(SELECT CASE
    WHEN (
        SELECT CASE owner WHEN {{owner}} THEN state ELSE '' END
        FROM leases_queue WHERE name = {{name}} {{for_update}}
    ) IS DISTINCT FROM {{job_state}} THEN FALSE
    WHEN (
        SELECT fence FROM sink WHERE resource = {{name}} {{for_update}}
    ) IS DISTINCT FROM {{fence}} THEN FALSE
    WHEN (
        SELECT owner = {{owner}} AND deadline > 0 AND result IS NULL
        FROM lease WHERE resource = {{name}} {{for_update}}
    ) IS NOT TRUE THEN FALSE
    ELSE {IS_SUPPORTED}
END)"""
_OLD_STEP: Final = _NEW_STEP.replace("{", "{old_")
_RECORD_EVENT: Final = f"""
{INSERT_EVENT} SELECT {{clock}}, {{name}}, {{fence}}, {{owner}}, {{kind}}, {{detail}}
FROM saved RETURNING 1
"""
INSERT_STEP: Final = f"""{{frequent}}
WITH saved AS (
    INSERT INTO leases_effect (name, step, {_STEP_COLUMNS}) SELECT {{name}}, {{step}}, {_NEW_STEP}
    WHERE CASE WHEN {_IS_AS_EXPECTED} THEN {{clock}} <= {{sent_at}} + {MAX_SWAP_DELAY_MS} END
    ON CONFLICT (name, step) DO NOTHING RETURNING 1
) {_RECORD_EVENT}"""
REPLACE_STEP: Final = f"""{{frequent}}
WITH saved AS (
    UPDATE leases_effect SET ({_STEP_COLUMNS}) = ({_NEW_STEP})
    WHERE name = {{name}} AND step = {{step}} AND {_IS_AS_EXPECTED}
    AND ({_STEP_COLUMNS}) IS NOT DISTINCT FROM ({_OLD_STEP}) RETURNING 1
) {_RECORD_EVENT}"""
