-- Written at 1799429817626
BEGIN TRANSACTION;
CREATE TABLE leases_fence (
    name TEXT NOT NULL PRIMARY KEY,
    token BIGINT NOT NULL
);
INSERT INTO "leases_fence" VALUES('paid',396294994526330736);
INSERT INTO "leases_fence" VALUES('paid again',889097862053211420);
CREATE TABLE leases_operation (
    id TEXT NOT NULL PRIMARY KEY,
    installation TEXT NOT NULL,
    name TEXT NOT NULL,
    generation TEXT NOT NULL,
    step TEXT NOT NULL,
    recorded_at BIGINT NOT NULL
);
INSERT INTO "leases_operation" VALUES('4638d52a87782072eb260b62479b5300','7ae1fd2fd633c6f7b9d858bb3cc5022b','paid','','payment',1799429799210);
INSERT INTO "leases_operation" VALUES('3cb1fe6d83c8687d73923685ad679484','7ae1fd2fd633c6f7b9d858bb3cc5022b','paid again','','payment',1799429799331);
INSERT INTO "leases_operation" VALUES('6fbe7115218c3d2b5655681af4e60a26','7ae1fd2fd633c6f7b9d858bb3cc5022b','paid again','69f4524c355831ad7450d4da538dc968','payment',1799429799443);
CREATE INDEX leases_operation_name ON leases_operation (name);
COMMIT;
