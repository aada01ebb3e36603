-- Written at 1799248930004
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('failed','host:20029',1,0,NULL);
INSERT INTO "lease" VALUES('resolved','host:20029',1,0,NULL);
INSERT INTO "lease" VALUES('running','host:20029',1,1799249529990,NULL);
INSERT INTO "lease" VALUES('sent','host:20029',1,1799248959915,'done');
INSERT INTO "lease" VALUES('unknown','host:20029',1,0,NULL);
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
INSERT INTO "leases_effect" VALUES('sent','mail','96113037f0fe4231898ca214252b8278','done',1,1,0,0,0,1,'ee3c6210383e64e76ad879c72754e1eb',NULL,'["sent","mail"]');
INSERT INTO "leases_effect" VALUES('failed','mail','eb8b9645fc90857204cac0a6aaa622fa','done',1,1,0,0,0,1,'0decc73403e1b11cda6c19616d430282',NULL,'["failed","mail"]');
INSERT INTO "leases_effect" VALUES('unknown','mail','9a3b787f131232dcb02353953b98cd91','open',1,1,0,0,0,1,'de216e9f39929fc0f2c01749adde49da','TimeoutError',NULL);
INSERT INTO "leases_effect" VALUES('resolved','mail','6c5e8ca60a8d42b2796b60007fe8a61f','done',1,1,0,0,1,1,'operator',NULL,'"found"');
INSERT INTO "leases_effect" VALUES('running','mail','70ad216852c7759a6717207e5996f018','done',1,1,0,0,0,1,'889522382b6dcab0ef7cc90f98ecce9d',NULL,'["running","mail"]');
CREATE TABLE leases_event (
    number INTEGER PRIMARY KEY,
    recorded_at INTEGER NOT NULL,
    name TEXT NOT NULL,
    epoch INTEGER NOT NULL,
    worker TEXT NOT NULL,
    kind TEXT NOT NULL,
    detail TEXT NOT NULL
);
INSERT INTO "leases_event" VALUES(1,1799248929915,'sent',1,'host:20029','started','');
INSERT INTO "leases_event" VALUES(2,1799248929932,'sent',1,'host:20029','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(3,1799248929933,'sent',1,'host:20029','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(4,1799248929934,'sent',1,'host:20029','succeeded','in 16ms');
INSERT INTO "leases_event" VALUES(5,1799248929934,'failed',1,'host:20029','started','');
INSERT INTO "leases_event" VALUES(6,1799248929935,'failed',1,'host:20029','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(7,1799248929942,'failed',1,'host:20029','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(8,1799248929945,'failed',1,'host:20029','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 169, in send_mail
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(9,1799248929945,'failed',1,'host:20029','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(10,1799248929947,'unknown',1,'host:20029','started','');
INSERT INTO "leases_event" VALUES(11,1799248929951,'unknown',1,'host:20029','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(12,1799248929954,'unknown',1,'host:20029','failed','TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
              ^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO "leases_event" VALUES(13,1799248929954,'unknown',1,'host:20029','unknown','TimeoutError');
INSERT INTO "leases_event" VALUES(14,1799248929960,'resolved',1,'host:20029','started','');
INSERT INTO "leases_event" VALUES(15,1799248929966,'resolved',1,'host:20029','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(16,1799248929969,'resolved',1,'host:20029','failed','TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
              ^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO "leases_event" VALUES(17,1799248929969,'resolved',1,'host:20029','unknown','TimeoutError');
INSERT INTO "leases_event" VALUES(18,1799248929975,'resolved',1,'host:20029','resolved','step ''mail'', attempt 1: it took effect');
INSERT INTO "leases_event" VALUES(19,1799248929990,'running',1,'host:20029','started','');
INSERT INTO "leases_event" VALUES(20,1799248929997,'running',1,'host:20029','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(21,1799248929998,'running',1,'host:20029','effect_done','step ''mail'', attempt 1');
CREATE TABLE leases_generation (name TEXT NOT NULL PRIMARY KEY, generation TEXT NOT NULL);
CREATE TABLE leases_installation (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    id TEXT NOT NULL
);
INSERT INTO "leases_installation" VALUES(1,'ccf15bc234649af2f1f1f0ba512c4b30');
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
INSERT INTO "leases_queue" VALUES(1,'sent','done',0,1,1,NULL,NULL,NULL,'effects',0,1799248929907,NULL,'["sent","mail"]',NULL);
INSERT INTO "leases_queue" VALUES(2,'failed','given up',1799248929945,1,1,NULL,NULL,'RuntimeError: broken','effects',0,1799248929907,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(3,'unknown','unknown',1799248929954,1,1,NULL,NULL,'TimeoutError','effects',0,1799248929907,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(4,'resolved','open',0,0,1,NULL,NULL,NULL,'effects',0,1799248929975,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(5,'running','open',0,1,1,'host:20029',NULL,NULL,'effects',1,1799248929979,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(6,'waiting','open',0,0,0,NULL,NULL,NULL,'effects',0,1799248929983,NULL,NULL,NULL);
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
INSERT INTO "sink" VALUES('sent',1,1,0,'done');
INSERT INTO "sink" VALUES('failed',1,0,0,NULL);
INSERT INTO "sink" VALUES('unknown',1,0,0,NULL);
INSERT INTO "sink" VALUES('resolved',1,0,0,NULL);
INSERT INTO "sink" VALUES('running',1,0,0,NULL);
CREATE INDEX leases_queue_order
ON leases_queue (state, queue, due DESC, priority DESC, ready_at, number)
;
CREATE INDEX leases_effect_open ON leases_effect (name) WHERE state = 'open';
CREATE INDEX leases_event_name ON leases_event (substr(name, 1, 500), (number + 0));
COMMIT;
