-- Written at 1799248936942
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('backoff','host:20269',1,0,NULL);
INSERT INTO "lease" VALUES('dead','host:20269',1,1799249536931,NULL);
INSERT INTO "lease" VALUES('done','host:20269',1,1799248966888,'done');
INSERT INTO "lease" VALUES('echo','host:20257',1,1799248966332,'done');
INSERT INTO "lease" VALUES('file:///srv/app/backoff.txt','host:20269',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/dead.txt','host:20269',1,1799249536931,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/done.txt','host:20269',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/given up.txt','host:20269',1,0,NULL);
INSERT INTO "lease" VALUES('forgotten','',1,0,NULL);
INSERT INTO "lease" VALUES('given up','host:20269',1,0,NULL);
INSERT INTO "lease" VALUES('once','host:20269',1,1799248966844,'done');
INSERT INTO "lease" VALUES('paid','host:20260',1,0,NULL);
INSERT INTO "lease" VALUES('paid again','host:20260',2,0,NULL);
CREATE TABLE leases_generation (name TEXT NOT NULL PRIMARY KEY, generation TEXT NOT NULL);
INSERT INTO "leases_generation" VALUES('forgotten','e9751e8142fe7c08c2fbfe8d59a8d6f7');
INSERT INTO "leases_generation" VALUES('paid again','481ad1974fab474beb0536053dc67599');
CREATE TABLE leases_installation (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    id TEXT NOT NULL
);
INSERT INTO "leases_installation" VALUES(1,'ab3f8485e8c907d90f8781311816a6a9');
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
INSERT INTO "leases_queue" VALUES(1,'echo','done',0,1,1,NULL,NULL,NULL,'payloads',0,1799248936329,NULL,'{"text":"\u00e9"}','{"text":"\u00e9"}');
INSERT INTO "leases_queue" VALUES(2,'later','open',1799249536350,0,0,NULL,NULL,NULL,'payloads',0,1799248936350,NULL,NULL,'[1,null]');
INSERT INTO "leases_queue" VALUES(3,'urgent','open',0,0,0,NULL,NULL,NULL,'payloads',3,1799248936358,NULL,NULL,'2');
INSERT INTO "leases_queue" VALUES(4,'paid','given up',1799248936659,1,1,NULL,NULL,'RuntimeError: broken','operations',0,1799248936641,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(5,'paid again','given up',1799248936691,1,2,NULL,NULL,'RuntimeError: broken','operations',0,1799248936677,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(6,'done','done',0,1,1,NULL,NULL,NULL,'default',0,1799248936853,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(7,'given up','given up',1799248936905,1,1,NULL,NULL,'RuntimeError: broken','default',0,1799248936853,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(8,'cancelled','cancelled',0,0,0,NULL,NULL,NULL,'default',0,1799248936853,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(9,'backoff','open',1799248937929,1,1,NULL,NULL,'RuntimeError: broken','default',0,1799248936911,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(10,'dead','open',0,1,1,'host:20269','/srv/app/.dead.txt.leases-18f83760144e995',NULL,'default',0,1799248936911,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(11,'z waiting','open',0,0,0,NULL,NULL,NULL,'default',0,1799248936911,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(12,'a waiting é','open',0,0,0,NULL,NULL,NULL,'default',0,1799248936911,NULL,NULL,NULL);
CREATE TABLE leases_schema (version INTEGER PRIMARY KEY);
INSERT INTO "leases_schema" VALUES(3);
CREATE TABLE sink (
    resource TEXT NOT NULL PRIMARY KEY,
    fence INTEGER NOT NULL CHECK (typeof(fence) = 'integer' AND fence >= 1),
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch BETWEEN 0 AND fence),
    seq INTEGER NOT NULL CHECK (typeof(seq) = 'integer' AND seq >= 0),
    value TEXT CHECK ((value IS NULL) = (epoch = 0))
);
INSERT INTO "sink" VALUES('echo',1,1,0,'done');
INSERT INTO "sink" VALUES('forgotten',1,0,0,NULL);
INSERT INTO "sink" VALUES('paid',1,0,0,NULL);
INSERT INTO "sink" VALUES('paid again',2,0,0,NULL);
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
COMMIT;
