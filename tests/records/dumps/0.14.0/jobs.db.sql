-- Written at 1799248941693
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('backoff','host:20405',1,0,NULL);
INSERT INTO "lease" VALUES('dead','host:20405',1,1799249541686,NULL);
INSERT INTO "lease" VALUES('done','host:20405',1,1799248971647,'done');
INSERT INTO "lease" VALUES('echo','host:20396',1,1799248971212,'done');
INSERT INTO "lease" VALUES('failed','host:20402',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/backoff.txt','host:20405',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/dead.txt','host:20405',1,1799249541688,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/done.txt','host:20405',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/given up.txt','host:20405',1,0,NULL);
INSERT INTO "lease" VALUES('forgotten','',1,0,NULL);
INSERT INTO "lease" VALUES('given up','host:20405',1,0,NULL);
INSERT INTO "lease" VALUES('once','host:20405',1,1799248971598,'done');
INSERT INTO "lease" VALUES('resolved','host:20402',1,0,NULL);
INSERT INTO "lease" VALUES('running','host:20402',1,1799249541449,NULL);
INSERT INTO "lease" VALUES('sent','host:20402',1,1799248971390,'done');
INSERT INTO "lease" VALUES('unknown','host:20402',1,0,NULL);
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
INSERT INTO "leases_effect" VALUES('sent','mail','2c29cfaf64e11e1964121258df081782','done',1,1,0,0,0,1,'84b5a3f131db67a409587ea3dc7e5e29',NULL,'["sent","mail"]');
INSERT INTO "leases_effect" VALUES('failed','mail','686734e57caccfadafb469c392cdb5ef','done',1,1,0,0,0,1,'b7a5f40f3ea5035d496669ade4637c6c',NULL,'["failed","mail"]');
INSERT INTO "leases_effect" VALUES('unknown','mail','4847002f35e78b16d55283c27c9fdcb5','open',1,1,0,0,0,1,'efe6ec5c642092023fa37d221eccdb29',NULL,NULL);
INSERT INTO "leases_effect" VALUES('resolved','mail','6e65da550eaca2a437cbc066294081bc','done',1,1,0,0,1,1,'5eada16e3d1c57dcd37ddb698a7c3f13',NULL,'"found"');
INSERT INTO "leases_effect" VALUES('running','mail','32cf6008d4bdcfa43c6e294ce885fa6c','done',1,1,0,0,0,1,'c4ad8e654882f03fb59fe4feca1b7182',NULL,'["running","mail"]');
CREATE TABLE leases_generation (name TEXT NOT NULL PRIMARY KEY, generation TEXT NOT NULL);
INSERT INTO "leases_generation" VALUES('forgotten','460b5602cd1bb2042a10ebc003dc8e6f');
CREATE TABLE leases_installation (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    id TEXT NOT NULL
);
INSERT INTO "leases_installation" VALUES(1,'bc270ea3d2812d9652c158db191e1bcf');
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
INSERT INTO "leases_queue" VALUES(1,'echo','done',0,1,1,NULL,NULL,NULL,'payloads',0,1799248941205,NULL,'{"text":"\u00e9"}','{"text":"\u00e9"}');
INSERT INTO "leases_queue" VALUES(2,'later','open',1799249541233,0,0,NULL,NULL,NULL,'payloads',0,1799248941233,NULL,NULL,'[1,null]');
INSERT INTO "leases_queue" VALUES(3,'urgent','open',0,0,0,NULL,NULL,NULL,'payloads',3,1799248941242,NULL,NULL,'2');
INSERT INTO "leases_queue" VALUES(4,'sent','done',0,1,1,NULL,NULL,NULL,'effects',0,1799248941382,NULL,'["sent","mail"]',NULL);
INSERT INTO "leases_queue" VALUES(5,'failed','given up',1799248941419,1,1,NULL,NULL,'RuntimeError: broken','effects',0,1799248941382,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(6,'unknown','unknown',1799248941425,1,1,NULL,NULL,'TimeoutError','effects',0,1799248941382,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(7,'resolved','open',0,0,1,NULL,NULL,NULL,'effects',0,1799248941434,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(8,'running','open',0,1,1,'host:20402',NULL,NULL,'effects',1,1799248941437,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(9,'waiting','open',0,0,0,NULL,NULL,NULL,'effects',0,1799248941444,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(10,'done','done',0,1,1,NULL,NULL,NULL,'default',0,1799248941613,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(11,'given up','given up',1799248941663,1,1,NULL,NULL,'RuntimeError: broken','default',0,1799248941613,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(12,'cancelled','cancelled',0,0,0,NULL,NULL,NULL,'default',0,1799248941613,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(13,'backoff','open',1799248942684,1,1,NULL,NULL,'RuntimeError: broken','default',0,1799248941671,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(14,'dead','open',0,1,1,'host:20405','/srv/app/.dead.txt.leases-9lmln5jccez1p7m',NULL,'default',0,1799248941671,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(15,'z waiting','open',0,0,0,NULL,NULL,NULL,'default',0,1799248941671,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(16,'a waiting é','open',0,0,0,NULL,NULL,NULL,'default',0,1799248941671,NULL,NULL,NULL);
CREATE TABLE leases_schema (version INTEGER PRIMARY KEY);
INSERT INTO "leases_schema" VALUES(4);
CREATE TABLE sink (
    resource TEXT NOT NULL PRIMARY KEY,
    fence INTEGER NOT NULL CHECK (typeof(fence) = 'integer' AND fence >= 1),
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch BETWEEN 0 AND fence),
    seq INTEGER NOT NULL CHECK (typeof(seq) = 'integer' AND seq >= 0),
    value TEXT CHECK ((value IS NULL) = (epoch = 0))
);
INSERT INTO "sink" VALUES('echo',1,1,0,'done');
INSERT INTO "sink" VALUES('forgotten',1,0,0,NULL);
INSERT INTO "sink" VALUES('sent',1,1,0,'done');
INSERT INTO "sink" VALUES('failed',1,0,0,NULL);
INSERT INTO "sink" VALUES('unknown',1,0,0,NULL);
INSERT INTO "sink" VALUES('resolved',1,0,0,NULL);
INSERT INTO "sink" VALUES('running',1,0,0,NULL);
INSERT INTO "sink" VALUES('once',1,1,0,'done');
INSERT INTO "sink" VALUES('done',1,1,0,'done');
INSERT INTO "sink" VALUES('file:///srv/app/done.txt',1,0,0,NULL);
INSERT INTO "sink" VALUES('given up',1,0,0,NULL);
INSERT INTO "sink" VALUES('file:///srv/app/given up.txt',1,0,0,NULL);
INSERT INTO "sink" VALUES('backoff',1,0,0,NULL);
INSERT INTO "sink" VALUES('file:///srv/app/backoff.txt',1,0,0,NULL);
INSERT INTO "sink" VALUES('dead',1,0,0,NULL);
INSERT INTO "sink" VALUES('file:///srv/app/dead.txt',1,0,0,NULL);
CREATE INDEX leases_queue_order
ON leases_queue (state, queue, due DESC, priority DESC, ready_at, number)
;
CREATE INDEX leases_effect_open ON leases_effect (name) WHERE state = 'open';
COMMIT;
