-- Written at 1799248933064
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('backoff','host:20137',1,0,NULL);
INSERT INTO "lease" VALUES('dead','host:20137',1,1799249533059,NULL);
INSERT INTO "lease" VALUES('done','host:20137',1,1799248963036,'done');
INSERT INTO "lease" VALUES('echo','host:20129',1,1799248962870,'done');
INSERT INTO "lease" VALUES('file:///srv/app/backoff.txt','host:20137',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/dead.txt','host:20137',1,1799249533060,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/done.txt','host:20137',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/given up.txt','host:20137',1,0,NULL);
INSERT INTO "lease" VALUES('forgotten','',1,0,NULL);
INSERT INTO "lease" VALUES('given up','host:20137',1,0,NULL);
INSERT INTO "lease" VALUES('once','host:20137',1,1799248963014,'done');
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
INSERT INTO "leases_queue" VALUES(1,'echo','done',0,1,1,NULL,NULL,NULL,'payloads',0,1799248932867,NULL,'{"text":"\u00e9"}','{"text":"\u00e9"}');
INSERT INTO "leases_queue" VALUES(2,'later','open',1799249532882,0,0,NULL,NULL,NULL,'payloads',0,1799248932882,NULL,NULL,'[1,null]');
INSERT INTO "leases_queue" VALUES(3,'urgent','open',0,0,0,NULL,NULL,NULL,'payloads',3,1799248932885,NULL,NULL,'2');
INSERT INTO "leases_queue" VALUES(4,'done','done',0,1,1,NULL,NULL,NULL,'default',0,1799248933021,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(5,'given up','given up',1799248933044,1,1,NULL,NULL,'RuntimeError: broken','default',0,1799248933021,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(6,'cancelled','cancelled',0,0,0,NULL,NULL,NULL,'default',0,1799248933021,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(7,'backoff','open',1799248934057,1,1,NULL,NULL,'RuntimeError: broken','default',0,1799248933049,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(8,'dead','open',0,1,1,'host:20137','/srv/app/.dead.txt.leases-18f8375f2d83f22',NULL,'default',0,1799248933049,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(9,'z waiting','open',0,0,0,NULL,NULL,NULL,'default',0,1799248933049,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(10,'a waiting é','open',0,0,0,NULL,NULL,NULL,'default',0,1799248933049,NULL,NULL,NULL);
CREATE TABLE leases_schema (version INTEGER PRIMARY KEY);
INSERT INTO "leases_schema" VALUES(2);
CREATE TABLE sink (
    resource TEXT NOT NULL PRIMARY KEY,
    fence INTEGER NOT NULL CHECK (typeof(fence) = 'integer' AND fence >= 1),
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch BETWEEN 0 AND fence),
    seq INTEGER NOT NULL CHECK (typeof(seq) = 'integer' AND seq >= 0),
    value TEXT CHECK ((value IS NULL) = (epoch = 0))
);
INSERT INTO "sink" VALUES('echo',1,1,0,'done');
INSERT INTO "sink" VALUES('forgotten',1,0,0,NULL);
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
