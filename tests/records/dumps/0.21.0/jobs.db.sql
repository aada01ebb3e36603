-- Written at 1799248932867
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('tool','host:20128',1,0,NULL);
CREATE TABLE leases_effect (
    name TEXT NOT NULL,
    step TEXT NOT NULL,
    operation_id TEXT NOT NULL,
    state TEXT NOT NULL CHECK (
        state = 'open' OR state = 'cleared' OR state = 'done' OR state = 'forgotten'
    ),
    attempt INTEGER NOT NULL CHECK (attempt >= 1),
    first_open_attempt INTEGER NOT NULL,
    may_repeat INTEGER NOT NULL,
    was_reported INTEGER NOT NULL,
    was_resolved INTEGER NOT NULL,
    epoch INTEGER NOT NULL,
    call_id TEXT NOT NULL,
    result_error TEXT,
    result TEXT,
    PRIMARY KEY (name, step)
);
INSERT INTO "leases_effect" VALUES('tool','send(to="ada")','e38b6ba5e5f96571cf4ca1db499b2ee2','done',2,2,0,0,0,1,'482d1a11ea70f3c951943bffbcde0614 [{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]]],false]',NULL,'"sent"');
CREATE TABLE leases_event (
    number INTEGER PRIMARY KEY,
    recorded_at INTEGER NOT NULL,
    name TEXT NOT NULL,
    epoch INTEGER NOT NULL,
    worker TEXT NOT NULL,
    kind TEXT NOT NULL,
    detail TEXT NOT NULL
);
INSERT INTO "leases_event" VALUES(1,1799248932828,'tool',1,'host:20128','started','');
INSERT INTO "leases_event" VALUES(2,1799248932844,'tool',1,'host:20128','effect_started','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(3,1799248932847,'tool',1,'host:20128','effect_cleared','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(4,1799248932848,'tool',1,'host:20128','effect_started','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(5,1799248932848,'tool',1,'host:20128','effect_done','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(6,1799248932850,'tool',1,'host:20128','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 229, in call_tool
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(7,1799248932850,'tool',1,'host:20128','given_up','RuntimeError: broken');
CREATE TABLE leases_generation (name TEXT NOT NULL PRIMARY KEY, generation TEXT NOT NULL);
CREATE TABLE leases_installation (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    id TEXT NOT NULL
);
INSERT INTO "leases_installation" VALUES(1,'aae5dd025eb7b33e9fe56dc22196d201');
CREATE TABLE leases_job (moved_to_leases_queue INTEGER);
CREATE TABLE leases_queue (
    number INTEGER PRIMARY KEY,
    name TEXT NOT NULL UNIQUE,
    state TEXT NOT NULL CHECK (
    state = 'open' OR state = 'done' OR state = 'given up' OR state = 'cancelled'
    OR state = 'unknown'
),
    due INTEGER NOT NULL,
    attempts INTEGER NOT NULL DEFAULT 0 CHECK (attempts >= 0),
    epoch INTEGER NOT NULL DEFAULT 0,
    owner TEXT,
    place TEXT,
    reason TEXT,
    queue TEXT NOT NULL DEFAULT 'default', priority INTEGER NOT NULL DEFAULT 0, ready_at INTEGER NOT NULL DEFAULT 0, result_error TEXT, result TEXT, payload TEXT
);
INSERT INTO "leases_queue" VALUES(1,'tool','given up',1799248932850,1,1,NULL,NULL,'RuntimeError: broken','tools',0,1799248932825,NULL,NULL,NULL);
CREATE TABLE leases_retention (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    max_age_ms INTEGER CHECK (max_age_ms >= 1),
    max_events INTEGER CHECK (max_events >= 1)
);
CREATE TABLE leases_schema (version INTEGER PRIMARY KEY);
INSERT INTO "leases_schema" VALUES(4);
CREATE TABLE sink (
    resource TEXT NOT NULL PRIMARY KEY,
    fence INTEGER NOT NULL CHECK (typeof(fence) = 'integer' AND fence >= 1),
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch BETWEEN 0 AND fence),
    seq INTEGER NOT NULL CHECK (typeof(seq) = 'integer' AND seq >= 0),
    value TEXT CHECK ((value IS NULL) = (epoch = 0))
);
INSERT INTO "sink" VALUES('tool',1,0,0,NULL);
CREATE INDEX leases_queue_order
ON leases_queue (state, queue, due DESC, priority DESC, ready_at, number)
;
CREATE INDEX leases_effect_open ON leases_effect (name) WHERE state = 'open';
CREATE INDEX leases_event_name ON leases_event (substr(name, 1, 500), (number + 0));
COMMIT;
