-- Written at 1799248926043
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
;
INSERT INTO "lease" VALUES('done','B',2,20,'new');
INSERT INTO "lease" VALUES('open','A',1,10,NULL);
CREATE TABLE sink (
    resource TEXT NOT NULL PRIMARY KEY,
    fence INTEGER NOT NULL CHECK (typeof(fence) = 'integer' AND fence >= 1),
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch BETWEEN 0 AND fence),
    seq INTEGER NOT NULL CHECK (typeof(seq) = 'integer' AND seq >= 0),
    value TEXT CHECK ((value IS NULL) = (epoch = 0))
);
INSERT INTO "sink" VALUES('done',2,2,0,'new');
INSERT INTO "sink" VALUES('open',1,1,0,'half');
COMMIT;
