/**
 * The page's dynamic text in English. `chinese.js` has the same keys.
 *
 * Markup: `**text**` is bold, `!!text!!` highlights a violation, and backticks mark code. `{A}` and
 * `{B}` are the workers' colored names; other names in braces are filled in by the caller.
 */

export const ENGLISH = {
  // Timeline and move buttons
  lanes: {
    A: "Worker A",
    B: "Worker B",
    operator: "Operator",
    leases: "Leases",
    sink: "Sink",
  },
  calls: {
    claim: "{who} claims the lease",
    renew: "{who} renews the lease",
    check: "{who} checks its lease",
    fence: "{who} reads the fence",
    clock: "{who} reads the clock",
    write: "{who} writes its report",
    guard: "{who} writes its report",
    seal: "{who} seals the sink",
    complete: "{who} marks job done",
    release: "{who} releases the lease",
    "copy the list": "backs up leases",
    "copy the file": "backs up sink",
    "put back": "restores backup",
  },
  actions: {
    claim: "{who} acquires the lease",
    renew: "{who} renews the lease",
    write: "{who} writes",
    guard: "{who} writes",
    seal: "{who} seals the sink",
    complete: "{who} marks job done",
    "put back": "The backup is restored",
  },
  rejections: { claim: "claim denied", complete: "“done” rejected" },
  advanceClock: "Advance clock to {time}",
  granted: "granted",
  denied: "denied",
  valid: "valid",
  invalid: "not valid",
  accepted: "accepted",
  rejected: "rejected",
  recorded: "recorded",
  finished: "done",
  reconciled: "reconciled",
  notSet: "not set",
  colon: ": ",
  comma: ", ",
  period: ". ",
  epoch: "epoch {n}",
  until: "until {time}",
  paused: "paused",
  free: "free",
  expired: "expired at {time}",
  heldBy: "{who}, until {time}",
  doneBy: "done by {who}",
  empty: "empty",
  fence: "fence {n}",
  epochAndFence: "epoch {n}, fence {highest}",
  report: "{who}’s report",
  priorReport: "prior report",
  staleReport: "A’s stale report",
  newReport: "B’s new report",
  assumesLease: "assumes lease until {time}",
  notStarted: "not started",
  noLease: "has no lease",
  exited: "{who} has exited",
  clockLimit: "Clock limit reached",

  // Walkthrough
  introSteps: {
    unfenced: [
      "Workers {A} and {B} can both run a job that writes a report to a store, the **sink**. A **lease table** records which worker may run it.",
      "{A} acquires a **lease** on the job: a lock that expires at 12:10, so that another worker can take over if {A} crashes.",
    ],
    fenced: [
      "With fencing, every lease has an increasing number, its **epoch** (fencing token). The sink checks the epoch of every write.",
      "{A} acquires the lease until 12:10. This is the first lease on the job, so its **epoch** is 1.",
    ],
  },
  pauseStep:
    "{A} is paused, for example because its virtual machine is suspended. It cannot renew its lease while it is paused.",
  scenarioSteps: {
    5: {
      unfenced: [
        "At 12:05, {A} resumes and writes its report. Its lease is still valid.",
        "{A} marks the job done in the lease table.",
        "At 12:10, {B}’s claim is denied because the job is done. **No data is lost**, but only because the pause was short.",
      ],
      fenced: [
        "At 12:05, {A} resumes and writes its report. The sink stores it with epoch 1.",
        "{A} marks the job done in the lease table.",
        "At 12:10, {B}’s claim is denied because the job is done. **No data is lost**, and there was no stale write to reject.",
      ],
    },
    10: {
      unfenced: [
        "At 12:10, {A} resumes and writes its report. Its lease has expired, but {B} has not taken over yet.",
        "{A} tries to mark the job done. The lease table rejects the call because the lease has expired.",
        "The job is still unfinished, so {B} acquires the lease.",
        "{B} writes a newer report.",
        "{B} marks the job done. **No data is lost**, but only because {A} happened to write before {B}.",
      ],
      fenced: [
        "At 12:10, {A} resumes and writes with epoch 1. Its lease has expired, but the sink has seen no higher epoch and accepts the write.",
        "{A} tries to mark the job done. The lease table rejects the call because the lease has expired.",
        "The job is still unfinished, so {B} acquires the lease, with epoch 2.",
        "{B} writes a newer report. The sink accepts it because epoch 2 is higher than epoch 1.",
        "{B} marks the job done. **No data is lost**: the writes arrived in epoch order, so the sink accepted both.",
      ],
    },
    11: {
      unfenced: [
        "At 12:10, {A}’s lease expires with the job unfinished, so {B} takes over the lease.",
        "{B} writes its report to the sink.",
        "{B} marks the job done in the lease table.",
        "{A} resumes, unaware that its lease has expired, and writes its stale report. !!The newer report is overwritten.!!",
        "The lease table shows that {B} did the job, but the sink has {A}’s report. !!Neither write failed.!! Turn on **Fence** to see the fix.",
      ],
      fenced: [
        "At 12:10, {A}’s lease expires and {B} takes over. Every new lease has a higher epoch, so {B} gets epoch 2.",
        "{B} writes with epoch 2. The sink stores the highest epoch it has seen, called the **fence**, and rejects writes with a lower one.",
        "{B} marks the job done in the lease table.",
        "{A} resumes, unaware that its lease has expired, and writes with epoch 1. The fence is 2, so **the write is rejected.**",
        "**{B}’s report is preserved.** Lease expiry did not stop {A} from writing, but the sink’s epoch check rejected the write.",
      ],
    },
  },
  printHeadings: {
    unfenced: "The scenario without fencing",
    fenced: "The same scenario with fencing",
  },
  progress: "{n} / {total}",
  takeaway:
    'To use fencing in your program, replace `file.write(report)` with `sink.write(job, lease.epoch, report)` from `leases.py`. It checks the epoch and writes atomically, and returns `"stale"` if the epoch is below the fence.',

  // Strategies: [name, description]
  strategies: {
    unfenced: [
      "Unfenced write",
      "A worker acquires the lease and writes its report. The sink accepts every write.",
    ],
    check_then_write: [
      "Check then write",
      "A worker checks that it still holds the lease, and then writes in a separate step.",
    ],
    fenced: [
      "Fenced write",
      "`sink.write` rejects a write whose epoch is below the fence, the highest epoch that the sink has seen.",
    ],
    sealed: [
      "Sealed takeover",
      "Like strategy 3, but `take_over` also seals the sink: it raises the fence to the new epoch before work starts.",
    ],
    guarded: [
      "Guarded transaction",
      "The lease and the report are in one database. `leases.guard` checks the lease in the write’s transaction.",
    ],
  },

  // Restore cases: [column heading, text for {stores}, short column heading]
  cases: {
    lease: ["Lease table restored", "the lease table", "Table"],
    sink: ["Sink restored", "the sink", "Sink"],
    both: ["Both restored", "the lease table and the sink", "Both"],
  },
  sentenceGap: " ",
  restoreRule:
    "While the workers run, an operator backs up {stores} and later restores the backup.",
  reconcileRule: "The operator then runs `reconcile` to raise the epochs.",
  afterReconcile: "After `reconcile`",
  sameAsNoRestore: "same as with no restore",

  // Guarantees: [short name, full statement]
  guarantees: {
    window: [
      "Stale writes rejected",
      "Once a new holder has started, writes from earlier holders are rejected",
    ],
    overwrite: ["Newer report kept", "An older report never overwrites a newer one"],
    split: [
      "Table and sink agree",
      "The lease table and the sink agree, or the mismatch is reported",
    ],
    twice: ["Unique epochs", "No epoch is issued to two workers"],
    stuck: [
      "Job can be finished",
      "A new worker can complete an unfinished job on its first attempt",
    ],
    late: ["No write after expiry", "No write is accepted after its lease has expired"],
  },
  lateWriteNote: "No strategy guarantees this, and fencing does not depend on it.",

  // Goals and indicators
  goals: {
    window: "Get a stale write accepted",
    overwrite: "Overwrite a newer report",
    split: "Make the lease table and the sink disagree",
    twice: "Get one epoch issued twice",
    stuck: "Make a new worker’s first attempt fail",
    late: "Get a write accepted after its lease expires",
  },
  defaultGoal: "**Your goal: get a stale write accepted.**",
  defaultGoalDetail:
    "A write is stale once a newer lease holder has started. Strategies 1 to 3 can accept a stale write. Try those first, then strategy 4.",
  otherGoal: "Try to violate this guarantee: **{guarantee}.**",
  goalPending: "goal not reached yet",
  goalReachedBy: "goal reached: {action}, {time}",
  violatedBy: "{action}, {time}",

  // The scheduler's status line
  violations: {
    window: "{who}’s stale write was accepted after {other} had started.",
    overwrite: "{who}’s stale report overwrote {other}’s newer one.",
    split: "{action}: the lease table and the sink now disagree, and the mismatch is not reported.",
    twice:
      "{action} with an epoch that was already issued, so the sink cannot distinguish the two workers.",
    stuck:
      "{action}: the lease table is now behind the sink, so the first attempt of a new worker, C, fails.",
    late: "{who} wrote after its lease had expired.",
  },
  causes: {
    check_then_write: "{who} lost the lease between the check and the write.",
    fenced:
      "The sink had not seen {other}’s epoch yet. Readers get the stale report until {other} writes its own.",
  },
  remedies: {
    fenced: "**Strategy 3** would have prevented this: the sink checks the epoch of every write.",
    sealed: "**Strategy 4** would have prevented this: {other} seals the sink before it starts.",
    reconcile: "Running `reconcile` would have prevented this.",
    both: "**Strategy 4** with `reconcile` would have prevented this.",
    none: "Late writes cannot be prevented, but fencing keeps them from overwriting newer data.",
  },
  alsoWithoutRestore: "This happens even without a restore.",
  alsoLate: "The write also came after lease expiry, which by itself cannot be prevented.",
  mismatchWarning: "It gets worse if {B} now marks the job done.",
  reasons: {
    window: "**Rejected.** The new holder raised the fence before it started.",
    overwrite: "**Rejected.** This write has a lower epoch than the report in the sink.",
    split: "**Rejected.** The sink keeps the report of the worker that completed the job.",
    twice: "The next holder gets a higher epoch than every earlier holder.",
    stuck: "{A} never resumes. Its lease expires, and the next worker completes the job.",
    late: "The write arrived before the lease expired.",
  },
  guardRejection: {
    superseded:
      "**{n} < {highest}: rejected.** The write’s transaction checks the lease table and finds that {other} has taken over with epoch {highest}.",
    expired:
      "**Rejected.** The write’s transaction checks the lease table and finds that {who}’s lease has expired.",
  },
  checkedInterleavings:
    "All **{total}** interleavings were checked against `leases.py`, and none violates this guarantee.",
  checkedStates:
    "All **{total}** states with an unfinished job were checked against `leases.py`, and a new worker completes the job in each.",
  violatingInterleavings: "The guarantee is violated in {n} of {total} interleavings.",
  violatingStates: "The guarantee is violated in {n} of {total} states with an unfinished job.",
  goalReachedIn: "**Goal reached in {n} steps.**",
  bestScore: "{n} steps",
  goalImpossible:
    "**The goal is impossible with this strategy.** All **{total}** interleavings were checked against `leases.py`, and none has an accepted stale write.",
  fenceRejection:
    "**{n} < {highest}: rejected.** {who}’s epoch is {n}, and the sink’s fence is {highest}.",
  conflictRejection: "**Rejected.** The sink already has a different report with {who}’s epoch.",
  tryWrite:
    "{who} still assumes that it holds the lease. Let {who} write, and see whether the write is accepted.",
  mustSeal: "{who} holds the lease. It must seal the sink before it starts work.",
  writeBeforeSeal:
    "**{other} holds the lease but has not started**, because it has not sealed the sink yet. {who}’s write is therefore not stale: {other} will see it when it starts.",
  stepsLeft: "The goal is {n} steps away. Press **Hint** again to see the next step.",
  oneStepLeft: "The goal is one step away. Press **Hint** again to see that step.",
  goalUnreachable: "The goal is no longer reachable. Undo a few steps.",
  requiredOrder:
    "The first worker must write after the second has acquired the lease, but before the second writes.",
  nextStep: "Next step: {move}.",
  firstStep: "Start by letting a worker claim the lease. Here, a lease lasts two minutes.",
  undoTip: "Press **Undo** to return to the previous schedule.",
  leaseHeld: "{who} holds the lease until {time}. To simulate a pause in {who}, advance the clock.",
  leaseExpired:
    "{who}’s lease has expired, but {who} has not noticed. Another worker can now claim the lease.",
  leaseFree: "No worker holds the lease.",
  leaseAbandoned:
    "The lease table lists {who} as the holder until {time}, but {who} is not working on the job.",
  jobDone: "The lease table shows that {who} has completed the job.",
  bothAssumeLease:
    "**Both** workers now assume that they hold the lease: {who} is not notified that it has lost it.",

  // Toolbar and guarantee tables
  copy: "Copy link",
  copyDone: "Copied",
  copyFailed: "Copy from address bar",
  nextStrategy: "Try strategy {n}",
  violated: "violated",
  holds: "holds",
  guarantee: "Guarantee",

  // Errors
  linkOutdated:
    "This link was created with a library version that returned different results. The current results are shown.",
  linkImpossible: "This link contains a step that is not possible. The replay stops early.",
  linkUnknown:
    "This link names an unknown strategy or guarantee. It may come from a newer version of this page.",
  loadError: "Cannot load the recorded results ({error}). Try an up-to-date browser.",
};
