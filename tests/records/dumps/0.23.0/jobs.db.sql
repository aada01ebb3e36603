-- Written at 1799248946794
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('listed','host:20511',1,0,NULL);
INSERT INTO "lease" VALUES('marked','host:20509',1,0,NULL);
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
INSERT INTO "leases_effect" VALUES('marked','mail','db5e1bde0bf8a84359e87e98c797fa66','done',1,1,0,0,0,1,'037b40d9e3afcb7599da6f2f3d0ad9cc [{},[[null,"","",{"tick":3,"act":[[],null,[],false,0,[],false]}]],false]',NULL,'["marked","mail"]');
INSERT INTO "leases_effect" VALUES('marked','refund','0118a83ea8be8d4381d5de1fd1e9a377','done',1,1,0,0,0,1,'531ade57910bd7ec40523c43488c3bdf [{},[[null,"","",{"tick":7,"act":[[],null,[],false,0,[],false]}]],false]',NULL,'["marked","refund"]');
INSERT INTO "leases_effect" VALUES('listed','model/af1f7357df07a83e61fa60310ff92e9a/0','0745a0facb44a800ef24ec5493e95ecf','done',1,1,1,0,0,1,'3f124025b5760b4ac5d1ddb3718f0a70 [{},[[null,"","",{"tick":5,"request":[{},"5065e20ae1c75b10651f662e02f51ca7",[],0,[],{},{},{},"","",0.0,""]}]],false]',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO "leases_effect" VALUES('listed','act()','c3710ce6c586a193626535db865cbf64','done',1,1,0,0,0,1,'fe82462211a88afe3c63808c961e5b8d [{"call":"68c4715516f19bd843b6db8f25b18728"},[[null,"","",{"tick":10,"identity":"8a52721dfb56fa5993d219f2deed2067/1","place":"5065e20ae1c75b10651f662e02f51ca7"}]],false]',NULL,'["listed","from the dump: True"]');
CREATE TABLE leases_event (
    number INTEGER PRIMARY KEY,
    recorded_at INTEGER NOT NULL,
    name TEXT NOT NULL,
    epoch INTEGER NOT NULL,
    worker TEXT NOT NULL,
    kind TEXT NOT NULL,
    detail TEXT NOT NULL
);
INSERT INTO "leases_event" VALUES(1,1799248946392,'marked',1,'host:20509','started','');
INSERT INTO "leases_event" VALUES(2,1799248946409,'marked',1,'host:20509','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(3,1799248946411,'marked',1,'host:20509','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(4,1799248946412,'marked',1,'host:20509','effect_started','step ''refund'', attempt 1');
INSERT INTO "leases_event" VALUES(5,1799248946412,'marked',1,'host:20509','effect_done','step ''refund'', attempt 1');
INSERT INTO "leases_event" VALUES(6,1799248946414,'marked',1,'host:20509','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 201, in handle
    take_path(held)
  File "/srv/app/old_programs.py", line 193, in take_path
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(7,1799248946414,'marked',1,'host:20509','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(8,1799248946619,'listed',1,'host:20511','started','');
INSERT INTO "leases_event" VALUES(9,1799248946759,'listed',1,'host:20511','effect_started','step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO "leases_event" VALUES(10,1799248946761,'listed',1,'host:20511','effect_done','step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO "leases_event" VALUES(11,1799248946762,'listed',1,'host:20511','effect_started','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(12,1799248946763,'listed',1,'host:20511','effect_done','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(13,1799248946765,'listed',1,'host:20511','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in run_agent
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(14,1799248946765,'listed',1,'host:20511','given_up','RuntimeError: broken');
CREATE TABLE leases_generation (name TEXT NOT NULL PRIMARY KEY, generation TEXT NOT NULL);
CREATE TABLE leases_installation (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    id TEXT NOT NULL
);
INSERT INTO "leases_installation" VALUES(1,'bf0a8bb7430f05e9ee1d01a643ed5d03');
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
INSERT INTO "leases_queue" VALUES(1,'marked','given up',1799248946414,1,1,NULL,NULL,'RuntimeError: broken','marks',0,1799248946389,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(2,'listed','given up',1799248946765,1,1,NULL,NULL,'RuntimeError: broken','agents',0,1799248946615,NULL,NULL,NULL);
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
INSERT INTO "sink" VALUES('marked',1,0,0,NULL);
INSERT INTO "sink" VALUES('listed',1,0,0,NULL);
CREATE INDEX leases_queue_order
ON leases_queue (state, queue, due DESC, priority DESC, ready_at, number)
;
CREATE INDEX leases_effect_open ON leases_effect (name) WHERE state = 'open';
CREATE INDEX leases_event_name ON leases_event (substr(name, 1, 500), (number + 0));
COMMIT;
