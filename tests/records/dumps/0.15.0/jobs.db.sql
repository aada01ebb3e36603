-- Written at 1799248926502
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('failed','host:19897',1,0,NULL);
INSERT INTO "lease" VALUES('resolved','host:19897',1,0,NULL);
INSERT INTO "lease" VALUES('running','host:19897',1,1799249526485,NULL);
INSERT INTO "lease" VALUES('sent','host:19897',1,1799248956428,'done');
INSERT INTO "lease" VALUES('unknown','host:19897',1,0,NULL);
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
INSERT INTO "leases_effect" VALUES('sent','mail','6406c40221b2ac9b6b095c08abdf135c','done',1,1,0,0,0,1,'25f9c35c3c1d5b7ca97c91101052ba58',NULL,'["sent","mail"]');
INSERT INTO "leases_effect" VALUES('failed','mail','7f8b3c5ab0886b2b95a387935de79360','done',1,1,0,0,0,1,'efa35e481bd6df2c21c221854814f051',NULL,'["failed","mail"]');
INSERT INTO "leases_effect" VALUES('unknown','mail','adfe5a0c8028e2d1eb35a0cff7ddf0bc','open',1,1,0,0,0,1,'00e2429f25c85f6c1264461df69afe19',NULL,NULL);
INSERT INTO "leases_effect" VALUES('resolved','mail','8769cbc18fc8000b9550d8d2bb262b02','done',1,1,0,0,1,1,'cc0545e0c2e5d72fedd346b659a58344',NULL,'"found"');
INSERT INTO "leases_effect" VALUES('running','mail','453fff8fa2eb8de2cd2cabf1876e537a','done',1,1,0,0,0,1,'a5fda1cc4dad5a72e2a84ecacda584f7',NULL,'["running","mail"]');
CREATE TABLE leases_event (
    number INTEGER PRIMARY KEY,
    recorded_at INTEGER NOT NULL,
    name TEXT NOT NULL,
    epoch INTEGER NOT NULL,
    worker TEXT NOT NULL,
    kind TEXT NOT NULL,
    detail TEXT NOT NULL
);
INSERT INTO "leases_event" VALUES(1,1799248926076,'',0,'host:19893','retention_changed','events are kept for 30d, up to a total of 5,000');
INSERT INTO "leases_event" VALUES(2,1799248926428,'sent',1,'host:19897','started','');
INSERT INTO "leases_event" VALUES(3,1799248926445,'sent',1,'host:19897','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(4,1799248926446,'sent',1,'host:19897','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(5,1799248926448,'sent',1,'host:19897','succeeded','in 16ms');
INSERT INTO "leases_event" VALUES(6,1799248926448,'failed',1,'host:19897','started','');
INSERT INTO "leases_event" VALUES(7,1799248926449,'failed',1,'host:19897','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(8,1799248926452,'failed',1,'host:19897','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(9,1799248926452,'failed',1,'host:19897','failed','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(10,1799248926452,'failed',1,'host:19897','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(11,1799248926454,'unknown',1,'host:19897','started','');
INSERT INTO "leases_event" VALUES(12,1799248926454,'unknown',1,'host:19897','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(13,1799248926456,'unknown',1,'host:19897','failed','TimeoutError');
INSERT INTO "leases_event" VALUES(14,1799248926456,'unknown',1,'host:19897','unknown','TimeoutError');
INSERT INTO "leases_event" VALUES(15,1799248926460,'resolved',1,'host:19897','started','');
INSERT INTO "leases_event" VALUES(16,1799248926461,'resolved',1,'host:19897','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(17,1799248926462,'resolved',1,'host:19897','failed','TimeoutError');
INSERT INTO "leases_event" VALUES(18,1799248926462,'resolved',1,'host:19897','unknown','TimeoutError');
INSERT INTO "leases_event" VALUES(19,1799248926466,'resolved',1,'host:19897','resolved','step ''mail'', attempt 1: it took effect');
INSERT INTO "leases_event" VALUES(20,1799248926485,'running',1,'host:19897','started','');
INSERT INTO "leases_event" VALUES(21,1799248926496,'running',1,'host:19897','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(22,1799248926497,'running',1,'host:19897','effect_done','step ''mail'', attempt 1');
CREATE TABLE leases_generation (name TEXT NOT NULL PRIMARY KEY, generation TEXT NOT NULL);
CREATE TABLE leases_installation (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    id TEXT NOT NULL
);
INSERT INTO "leases_installation" VALUES(1,'6a8a6540cfe9952eb7d83c49df151da2');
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
INSERT INTO "leases_queue" VALUES(1,'sent','done',0,1,1,NULL,NULL,NULL,'effects',0,1799248926425,NULL,'["sent","mail"]',NULL);
INSERT INTO "leases_queue" VALUES(2,'failed','given up',1799248926452,1,1,NULL,NULL,'RuntimeError: broken','effects',0,1799248926425,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(3,'unknown','unknown',1799248926456,1,1,NULL,NULL,'TimeoutError','effects',0,1799248926425,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(4,'resolved','open',0,0,1,NULL,NULL,NULL,'effects',0,1799248926466,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(5,'running','open',0,1,1,'host:19897',NULL,NULL,'effects',1,1799248926475,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(6,'waiting','open',0,0,0,NULL,NULL,NULL,'effects',0,1799248926482,NULL,NULL,NULL);
CREATE TABLE leases_retention (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    max_age_ms INTEGER CHECK (max_age_ms >= 1),
    max_events INTEGER CHECK (max_events >= 1)
);
INSERT INTO "leases_retention" VALUES(1,NULL,5000);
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
CREATE INDEX leases_event_name ON leases_event (substr(name, 1, 500), (number + 0));
CREATE INDEX leases_queue_order
ON leases_queue (state, queue, due DESC, priority DESC, ready_at, number)
;
CREATE INDEX leases_effect_open ON leases_effect (name) WHERE state = 'open';
COMMIT;
