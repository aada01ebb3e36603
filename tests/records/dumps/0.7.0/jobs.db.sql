-- Written at 1799248929931
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('backoff','host:20031',1,0,NULL);
INSERT INTO "lease" VALUES('dead','host:20031',1,1799249529922,NULL);
INSERT INTO "lease" VALUES('done','host:20031',1,1799248959873,'done');
INSERT INTO "lease" VALUES('file:///srv/app/backoff.txt','host:20031',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/dead.txt','host:20031',1,1799249529923,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/done.txt','host:20031',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/given up.txt','host:20031',1,0,NULL);
INSERT INTO "lease" VALUES('given up','host:20031',1,0,NULL);
INSERT INTO "lease" VALUES('once','host:20031',1,1799248959854,'done');
CREATE TABLE leases_job (
    number INTEGER PRIMARY KEY,
    name TEXT NOT NULL UNIQUE,
    state TEXT NOT NULL CHECK (state IN ('open', 'done', 'given up', 'cancelled')),
    due INTEGER NOT NULL,
    attempts INTEGER NOT NULL DEFAULT 0 CHECK (attempts >= 0),
    epoch INTEGER NOT NULL DEFAULT 0,
    owner TEXT,
    place TEXT,
    reason TEXT
);
INSERT INTO "leases_job" VALUES(1,'done','done',0,1,1,NULL,NULL,NULL);
INSERT INTO "leases_job" VALUES(2,'given up','given up',1799248929901,1,1,NULL,NULL,'RuntimeError: broken');
INSERT INTO "leases_job" VALUES(3,'cancelled','cancelled',0,0,0,NULL,NULL,NULL);
INSERT INTO "leases_job" VALUES(4,'backoff','open',1799248930918,1,1,NULL,NULL,'RuntimeError: broken');
INSERT INTO "leases_job" VALUES(5,'dead','open',0,1,1,'host:20031','/srv/app/.dead.txt.leases-18f8375e728cad7',NULL);
INSERT INTO "leases_job" VALUES(6,'z waiting','open',0,0,0,NULL,NULL,NULL);
INSERT INTO "leases_job" VALUES(7,'a waiting é','open',0,0,0,NULL,NULL,NULL);
CREATE TABLE sink (
    resource TEXT NOT NULL PRIMARY KEY,
    fence INTEGER NOT NULL CHECK (typeof(fence) = 'integer' AND fence >= 1),
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch BETWEEN 0 AND fence),
    seq INTEGER NOT NULL CHECK (typeof(seq) = 'integer' AND seq >= 0),
    value TEXT CHECK ((value IS NULL) = (epoch = 0))
);
INSERT INTO "sink" VALUES('once',1,1,0,'done');
INSERT INTO "sink" VALUES('done',1,1,0,'done');
INSERT INTO "sink" VALUES('file:///srv/app/done.txt',1,0,0,NULL);
INSERT INTO "sink" VALUES('given up',1,0,0,NULL);
INSERT INTO "sink" VALUES('file:///srv/app/given up.txt',1,0,0,NULL);
INSERT INTO "sink" VALUES('backoff',1,0,0,NULL);
INSERT INTO "sink" VALUES('file:///srv/app/backoff.txt',1,0,0,NULL);
INSERT INTO "sink" VALUES('dead',1,0,0,NULL);
INSERT INTO "sink" VALUES('file:///srv/app/dead.txt',1,0,0,NULL);
CREATE INDEX leases_job_due ON leases_job (state, due, number);
COMMIT;
