-- Written at 1799429817622
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('agent','host:17437',1,0,NULL);
INSERT INTO "lease" VALUES('asked','turn 45a4b0f5e847e098f1444c0b479c6d8f/1 on host:17599',1,0,NULL);
INSERT INTO "lease" VALUES('asked/1','host:17599',1,1799429835699,'done');
INSERT INTO "lease" VALUES('backoff','host:17958',1,0,NULL);
INSERT INTO "lease" VALUES('broken','turn 53069893aa52e0e73e8ac7d2616fdeb8/1 on host:17599',1,0,NULL);
INSERT INTO "lease" VALUES('broken/1','host:17599',1,0,NULL);
INSERT INTO "lease" VALUES('crashed','host:17865',2,1799429814703,NULL);
INSERT INTO "lease" VALUES('dead','host:17958',1,1799430416898,NULL);
INSERT INTO "lease" VALUES('deposit/@20270108T173657.517390Z-5209ed59c85f','host:17998',1,0,NULL);
INSERT INTO "lease" VALUES('deposit/@20270108T173657.527704Z-2c45059959f0','host:17998',1,1799430417553,NULL);
INSERT INTO "lease" VALUES('done','host:17958',1,1799429846624,'done');
INSERT INTO "lease" VALUES('echo','host:17248',1,1799429827740,'done');
INSERT INTO "lease" VALUES('failed','host:17922',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/backoff.txt','host:17958',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/dead.txt','host:17958',1,1799430416906,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/done.txt','host:17958',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/given up.txt','host:17958',1,0,NULL);
INSERT INTO "lease" VALUES('forgotten','',1,0,NULL);
INSERT INTO "lease" VALUES('given up','host:17958',1,0,NULL);
INSERT INTO "lease" VALUES('listed','host:17497',1,0,NULL);
INSERT INTO "lease" VALUES('marked','host:17322',1,0,NULL);
INSERT INTO "lease" VALUES('once','host:17958',1,1799429846540,'done');
INSERT INTO "lease" VALUES('paid','host:17274',1,0,NULL);
INSERT INTO "lease" VALUES('paid again','host:17274',2,0,NULL);
INSERT INTO "lease" VALUES('resolved','host:17922',1,0,NULL);
INSERT INTO "lease" VALUES('running','host:17922',1,1799430415911,NULL);
INSERT INTO "lease" VALUES('sent','host:17922',1,1799429845592,'done');
INSERT INTO "lease" VALUES('tool','host:17334',1,0,NULL);
INSERT INTO "lease" VALUES('typed','host:17361',1,0,NULL);
INSERT INTO "lease" VALUES('uncounted','host:17900',1,1799430414727,NULL);
INSERT INTO "lease" VALUES('unknown','host:17922',1,0,NULL);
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
    binding TEXT,
    result_error TEXT,
    result TEXT,
    PRIMARY KEY (name, step)
);
INSERT INTO "leases_effect" VALUES('marked','mail','d64514c9ae849241e53d07185b40b964','done',1,1,0,0,0,1,'cdda9e50bf69889f92c1f48149093f05','{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["marked","mail"]');
INSERT INTO "leases_effect" VALUES('marked','refund','c07f6a82d4da9cf4ba72d2323a0094f2','done',1,1,0,0,0,1,'1a07f09bc801be8ca29937e9aa108ca9','{"tick":7,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["marked","refund"]');
INSERT INTO "leases_effect" VALUES('tool','send(to="ada")','012ea67dd2fd8ce73f69fad9c989f914','done',2,2,0,0,0,1,'7bc0a8693be50178303e30dc841036bb','{"digests":{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},"refusals":[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]]],"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"},"tick":10,"identity":"d880def5a36d3c36bbaa458dc03c458d/1","act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'"sent"');
INSERT INTO "leases_effect" VALUES('typed','send(to="ada")','1d9627cbb8e2e8f2644d665edaea0e2b','done',2,2,0,0,0,1,'a8206dc8e4c977755eecc689d2571d12','{"digests":{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},"refusals":[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]]],"result_type":"Letter","details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"},"tick":10,"identity":"d880def5a36d3c36bbaa458dc03c458d/1","act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'{"lines":["sent"]}');
INSERT INTO "leases_effect" VALUES('agent','model/4bb4c7057f6b2b040563ce1cee67e778/0','d420addbf2f74b87ba37bc1250d89ca4','done',1,1,1,0,0,1,'6c39de7732424821927ceef3b3666f6c','{"tick":5,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"5065e20ae1c75b10651f662e02f51ca7","task_ids":[],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.02}}',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO "leases_effect" VALUES('agent','act()','3e5e7891c18ea62362ed45c1cb8eba10','done',1,1,0,0,0,1,'578100a32e1da32d9b7e784ca5fe04b7','{"digests":{"call":"06ac2a64a0644254ede69d71b428eb9b"},"tick":10,"identity":"6bab02028ccb81b0f5386e3fb5fca689/1","act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["agent","from the dump: True"]');
INSERT INTO "leases_effect" VALUES('listed','model/af1f7357df07a83e61fa60310ff92e9a/0','04e3d55bf3c8057a49ecf2694c0ea416','done',1,1,1,0,0,1,'a65c9dcfd6098d737bb41c786e6c77a0','{"tick":5,"request":{"parts":{},"place":"5065e20ae1c75b10651f662e02f51ca7","task_ids":[],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.02}}',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO "leases_effect" VALUES('listed','act()','1152aff2724893e8bd8997a3378a7e4d','done',1,1,0,0,0,1,'f6f7870fbaecf6e62090b90d45f3fd6e','{"digests":{"call":"68c4715516f19bd843b6db8f25b18728"},"tick":12,"identity":"8a52721dfb56fa5993d219f2deed2067/1","act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["listed","from the dump: True"]');
INSERT INTO "leases_effect" VALUES('asked/1','model/39a927ec37054732daab643311f5c547/0','a06cf9be8b4c2d9418e6bc064fb8ed24','done',1,1,1,0,0,1,'8ce42940938132316a9bdff1ebb87c87','{"tick":13,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"1c41214ebe2c61efb8c8b4d97e364c0c","task_ids":[["263ab1c0b059cc2cc097697a15a9dd40","3adc19f34bb0dfe343606c3ea79d48b7"]],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.03},"marks":["c66790da 8000 910b44ba"]}',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO "leases_effect" VALUES('asked/1','note(text="from the dump: True")','93417fb2dae6829e21f6be6a84fad452','done',1,1,0,0,0,1,'66e519a6e616ab994f11b9fe8078da61','{"digests":{"text":"dd160cad8913067f39dab9d6bd4c17d4"},"tick":18,"identity":"09551eae44316ed8945495d362303c17/1","place":"1c41214ebe2c61efb8c8b4d97e364c0c","marks":["c66790da 8000 910b44ba"],"act":{"enclosing":[],"task":["9ce0de7aed43eae6493853c1e4bec165","8000","abf822a4b69205e8da700a21cadb0b50"],"task_ids":[["263ab1c0b059cc2cc097697a15a9dd40","3adc19f34bb0dfe343606c3ea79d48b7"]],"position":"4419dca0640df55a1fd338f1a8999e33"}}',NULL,NULL);
INSERT INTO "leases_effect" VALUES('broken/1','model/4a543f45f3a6a026fc07dc75250a6fee/0','0559138ba7cab7eabd0e8ae319664f4b','done',1,1,1,0,0,1,'704cf0261ff1d36d9f80642288d968b0','{"tick":36,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"9aad0ac57b9fd97a4825f9e352290cf8","task_ids":[["f73fa9b3d2d51c0f207b4d3ee5cbb161","290cadd0a9d327bd15cd4e109f2c0dd6"]],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.02},"marks":["f526795c 8000 910b44ba"]}',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO "leases_effect" VALUES('broken/1','note(text="from the dump: True")','311fd2396d70d31cbee09eaa0946635f','done',1,1,0,0,0,1,'9aa809aa99e3928283399e754b646c8d','{"digests":{"text":"dd160cad8913067f39dab9d6bd4c17d4"},"tick":41,"identity":"f17c7edf4a4a552d9ccb0f9848a42710/1","place":"9aad0ac57b9fd97a4825f9e352290cf8","marks":["f526795c 8000 910b44ba"],"act":{"enclosing":[],"task":["374460a663210375a29c1441166157d3","8000","abf822a4b69205e8da700a21cadb0b50"],"task_ids":[["f73fa9b3d2d51c0f207b4d3ee5cbb161","290cadd0a9d327bd15cd4e109f2c0dd6"]],"position":"4419dca0640df55a1fd338f1a8999e33"}}',NULL,NULL);
INSERT INTO "leases_effect" VALUES('sent','mail','4e615c7a9831277328f04b18998a8de4','done',1,1,0,0,0,1,'ecc8c930ebb2d430dae19179a7eb0071','{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["sent","mail"]');
INSERT INTO "leases_effect" VALUES('failed','mail','668443be4fbbecae765e6a0daaeef06b','done',1,1,0,0,0,1,'bfc1b929143d6a621c79c3d959fe6ce6','{"tick":7,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["failed","mail"]');
INSERT INTO "leases_effect" VALUES('unknown','mail','a555f7250d98816a26e23f20823f7248','open',1,1,0,0,0,1,'0b3bede2c65c1f2f618cf744003795a1','{"tick":11,"act":{"enclosing":[],"task":null,"task_ids":[]}}','TimeoutError',NULL);
INSERT INTO "leases_effect" VALUES('resolved','mail','adbab05628ff2ed30e0fd6b042fd3ac1','done',1,1,0,0,1,1,'operator','{"tick":15,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'"found"');
INSERT INTO "leases_effect" VALUES('running','mail','ac6ce50bceadab5ebd696fd4503dc79b','done',1,1,0,0,0,1,'00d355c1f7f3e8042e919d1d8c7adb37','{"tick":19,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["running","mail"]');
INSERT INTO "leases_effect" VALUES('deposit/@20270108T173657.527704Z-2c45059959f0','pay','fa001647be212f9b3f8c3da1946b5106','done',1,1,0,0,0,1,'a32a3b7daf90ae410263b0d4c1f1dd04','{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["pay",1]');
CREATE TABLE leases_event (
    number INTEGER PRIMARY KEY,
    recorded_at INTEGER NOT NULL,
    name TEXT NOT NULL,
    epoch INTEGER NOT NULL,
    worker TEXT NOT NULL,
    kind TEXT NOT NULL,
    detail TEXT NOT NULL
);
INSERT INTO "leases_event" VALUES(1,1799429797017,'',0,'host:17239','retention_changed','events are kept for 30d, up to a total of 5,000');
INSERT INTO "leases_event" VALUES(2,1799429797740,'echo',1,'host:17248','started','');
INSERT INTO "leases_event" VALUES(3,1799429797749,'echo',1,'host:17248','succeeded','in 6ms');
INSERT INTO "leases_event" VALUES(4,1799429797749,'forgotten',1,'host:17248','started','');
INSERT INTO "leases_event" VALUES(5,1799429797752,'forgotten',1,'host:17248','succeeded','in 0ms');
INSERT INTO "leases_event" VALUES(6,1799429797767,'forgotten',0,'host:17248','forgotten','');
INSERT INTO "leases_event" VALUES(7,1799429799199,'paid',1,'host:17274','started','');
INSERT INTO "leases_event" VALUES(8,1799429799307,'paid',1,'host:17274','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(9,1799429799307,'paid',1,'host:17274','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(10,1799429799307,'paid again',1,'host:17274','started','');
INSERT INTO "leases_event" VALUES(11,1799429799359,'paid again',1,'host:17274','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(12,1799429799359,'paid again',1,'host:17274','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(13,1799429799380,'paid again',0,'host:17274','forgotten','');
INSERT INTO "leases_event" VALUES(14,1799429799428,'paid again',2,'host:17274','started','');
INSERT INTO "leases_event" VALUES(15,1799429799453,'paid again',2,'host:17274','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(16,1799429799453,'paid again',2,'host:17274','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(17,1799429800031,'marked',1,'host:17322','started','');
INSERT INTO "leases_event" VALUES(18,1799429800072,'marked',1,'host:17322','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(19,1799429800085,'marked',1,'host:17322','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(20,1799429800089,'marked',1,'host:17322','effect_started','step ''refund'', attempt 1');
INSERT INTO "leases_event" VALUES(21,1799429800093,'marked',1,'host:17322','effect_done','step ''refund'', attempt 1');
INSERT INTO "leases_event" VALUES(22,1799429800126,'marked',1,'host:17322','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 201, in handle
    take_path(held)
    ~~~~~~~~~^^^^^^
  File "/srv/app/old_programs.py", line 193, in take_path
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(23,1799429800126,'marked',1,'host:17322','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(24,1799429800635,'tool',1,'host:17334','started','');
INSERT INTO "leases_event" VALUES(25,1799429800967,'tool',1,'host:17334','effect_started','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(26,1799429800981,'tool',1,'host:17334','effect_cleared','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(27,1799429800990,'tool',1,'host:17334','effect_started','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(28,1799429800993,'tool',1,'host:17334','effect_done','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(29,1799429801022,'tool',1,'host:17334','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in call_tool
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(30,1799429801022,'tool',1,'host:17334','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(31,1799429801632,'typed',1,'host:17361','started','');
INSERT INTO "leases_event" VALUES(32,1799429801924,'typed',1,'host:17361','effect_started','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(33,1799429801943,'typed',1,'host:17361','effect_cleared','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(34,1799429801947,'typed',1,'host:17361','effect_started','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(35,1799429801953,'typed',1,'host:17361','effect_done','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(36,1799429801976,'typed',1,'host:17361','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in call_tool
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(37,1799429801976,'typed',1,'host:17361','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(38,1799429802807,'agent',1,'host:17437','started','');
INSERT INTO "leases_event" VALUES(39,1799429803391,'agent',1,'host:17437','effect_started','step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO "leases_event" VALUES(40,1799429803413,'agent',1,'host:17437','effect_done','step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO "leases_event" VALUES(41,1799429803422,'agent',1,'host:17437','effect_started','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(42,1799429803423,'agent',1,'host:17437','effect_done','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(43,1799429803466,'agent',1,'host:17437','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 303, in run_agent
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(44,1799429803466,'agent',1,'host:17437','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(45,1799429804359,'listed',1,'host:17497','started','');
INSERT INTO "leases_event" VALUES(46,1799429804855,'listed',1,'host:17497','effect_started','step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO "leases_event" VALUES(47,1799429804873,'listed',1,'host:17497','effect_done','step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO "leases_event" VALUES(48,1799429804880,'listed',1,'host:17497','effect_started','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(49,1799429804885,'listed',1,'host:17497','effect_done','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(50,1799429804925,'listed',1,'host:17497','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 303, in run_agent
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(51,1799429804925,'listed',1,'host:17497','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(52,1799429805699,'asked/1',1,'host:17599','started','');
INSERT INTO "leases_event" VALUES(53,1799429810662,'asked/1',1,'host:17599','effect_started','step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO "leases_event" VALUES(54,1799429810687,'asked/1',1,'host:17599','effect_done','step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO "leases_event" VALUES(55,1799429810700,'asked/1',1,'host:17599','effect_started','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(56,1799429810725,'asked/1',1,'host:17599','effect_done','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(57,1799429810793,'asked/1',1,'host:17599','succeeded','in 5s');
INSERT INTO "leases_event" VALUES(58,1799429810793,'broken/1',1,'host:17599','started','');
INSERT INTO "leases_event" VALUES(59,1799429810894,'broken/1',1,'host:17599','effect_started','step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO "leases_event" VALUES(60,1799429810910,'broken/1',1,'host:17599','effect_done','step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO "leases_event" VALUES(61,1799429810923,'broken/1',1,'host:17599','effect_started','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(62,1799429810930,'broken/1',1,'host:17599','effect_done','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(63,1799429811024,'broken/1',1,'host:17599','failed','RuntimeError: broken During task with name ''settle'' and id ''2445cc3f-f26c-1d9d-6b21-30fbdd3acbbb''Traceback (most recent call last):
  File "/srv/app/old_programs.py", line 357, in run_turn
    state = graph.invoke(None if this.has_started else message, this.config, durability="sync")
  File "/srv/venv/lib/python3.15/site-packages/langgraph/pregel/main.py", line 4096, in invoke
    for chunk in self.stream(
                 ~~~~~~~~~~~^
        input,
        ^^^^^^
    ...<11 lines>...
        **kwargs,
        ^^^^^^^^^
    ):
    ^
  File "/srv/venv/lib/python3.15/site-packages/langgraph/pregel/main.py", line 3143, in stream
    for _ in runner.tick(
             ~~~~~~~~~~~^
        [t for t in loop.tasks.values() if not t.writes],
        ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
    ...<2 lines>...
        schedule_task=loop.accept_push,
        ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
    ):
    ^
  File "/srv/venv/lib/python3.15/site-packages/langgraph/pregel/_runner.py", line 221, in tick
    run_with_retry(
    ~~~~~~~~~~~~~~^
        t,
        ^^
    ...<10 lines>...
        },
        ^^
    )
    ^
  File "/srv/venv/lib/python3.15/site-packages/langgraph/pregel/_retry.py", line 626, in run_with_retry
    return task.proc.invoke(task.input, config)
           ~~~~~~~~~~~~~~~~^^^^^^^^^^^^^^^^^^^^
  File "/srv/venv/lib/python3.15/site-packages/langgraph/_internal/_runnable.py", line 788, in invoke
    input = context.run(step.invoke, input, config, **kwargs)
  File "/srv/venv/lib/python3.15/site-packages/langgraph/_internal/_runnable.py", line 476, in invoke
    ret = self.func(*args, **kwargs)
  File "/srv/app/old_programs.py", line 350, in settle
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken
During task with name ''settle'' and id ''2445cc3f-f26c-1d9d-6b21-30fbdd3acbbb''');
INSERT INTO "leases_event" VALUES(64,1799429811024,'broken/1',1,'host:17599','given_up','RuntimeError: broken During task with name ''settle'' and id ''2445cc3f-f26c-1d9d-6b21-30fbdd3acbbb''');
INSERT INTO "leases_event" VALUES(65,1799429812700,'crashed',1,'host:17847','started','');
INSERT INTO "leases_event" VALUES(66,1799429813703,'crashed',2,'host:17865','taken_over','from host:17847, whose lease expired 3ms earlier');
INSERT INTO "leases_event" VALUES(67,1799429814727,'uncounted',1,'host:17900','started','');
INSERT INTO "leases_event" VALUES(68,1799429815592,'sent',1,'host:17922','started','');
INSERT INTO "leases_event" VALUES(69,1799429815654,'sent',1,'host:17922','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(70,1799429815665,'sent',1,'host:17922','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(71,1799429815669,'sent',1,'host:17922','succeeded','in 56ms');
INSERT INTO "leases_event" VALUES(72,1799429815669,'failed',1,'host:17922','started','');
INSERT INTO "leases_event" VALUES(73,1799429815673,'failed',1,'host:17922','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(74,1799429815677,'failed',1,'host:17922','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(75,1799429815722,'failed',1,'host:17922','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 169, in send_mail
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(76,1799429815722,'failed',1,'host:17922','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(77,1799429815722,'unknown',1,'host:17922','started','');
INSERT INTO "leases_event" VALUES(78,1799429815733,'unknown',1,'host:17922','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(79,1799429815752,'unknown',1,'host:17922','failed','TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO "leases_event" VALUES(80,1799429815752,'unknown',1,'host:17922','unknown','TimeoutError');
INSERT INTO "leases_event" VALUES(81,1799429815752,'resolved',1,'host:17922','started','');
INSERT INTO "leases_event" VALUES(82,1799429815761,'resolved',1,'host:17922','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(83,1799429815770,'resolved',1,'host:17922','failed','TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO "leases_event" VALUES(84,1799429815770,'resolved',1,'host:17922','unknown','TimeoutError');
INSERT INTO "leases_event" VALUES(85,1799429815803,'resolved',1,'host:17922','resolved','step ''mail'', attempt 1: it took effect');
INSERT INTO "leases_event" VALUES(86,1799429815911,'running',1,'host:17922','started','');
INSERT INTO "leases_event" VALUES(87,1799429815930,'running',1,'host:17922','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(88,1799429815933,'running',1,'host:17922','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(89,1799429816540,'once',1,'host:17958','started','');
INSERT INTO "leases_event" VALUES(90,1799429816551,'once',1,'host:17958','succeeded','in 0ms');
INSERT INTO "leases_event" VALUES(91,1799429816602,'cancelled',0,'host:17958','cancelled','');
INSERT INTO "leases_event" VALUES(92,1799429816624,'done',1,'host:17958','started','');
INSERT INTO "leases_event" VALUES(93,1799429816669,'done',1,'host:17958','succeeded','published done.txt in 27ms');
INSERT INTO "leases_event" VALUES(94,1799429816669,'given up',1,'host:17958','started','');
INSERT INTO "leases_event" VALUES(95,1799429816810,'given up',1,'host:17958','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(96,1799429816810,'given up',1,'host:17958','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(97,1799429816882,'backoff',1,'host:17958','started','');
INSERT INTO "leases_event" VALUES(98,1799429816898,'backoff',1,'host:17958','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(99,1799429816898,'dead',1,'host:17958','started','');
INSERT INTO "leases_event" VALUES(100,1799429817538,'deposit/@20270108T173657.517390Z-5209ed59c85f',1,'host:17998','started','');
INSERT INTO "leases_event" VALUES(101,1799429817543,'deposit/@20270108T173657.517390Z-5209ed59c85f',1,'host:17998','failed','negative');
INSERT INTO "leases_event" VALUES(102,1799429817543,'deposit/@20270108T173657.517390Z-5209ed59c85f',1,'host:17998','given_up','negative');
INSERT INTO "leases_event" VALUES(103,1799429817553,'deposit/@20270108T173657.527704Z-2c45059959f0',1,'host:17998','started','');
INSERT INTO "leases_event" VALUES(104,1799429817597,'deposit/@20270108T173657.527704Z-2c45059959f0',1,'host:17998','effect_started','step ''pay'', attempt 1');
INSERT INTO "leases_event" VALUES(105,1799429817600,'deposit/@20270108T173657.527704Z-2c45059959f0',1,'host:17998','effect_done','step ''pay'', attempt 1');
CREATE TABLE leases_generation (name TEXT NOT NULL PRIMARY KEY, generation TEXT NOT NULL);
INSERT INTO "leases_generation" VALUES('forgotten','f600cdab76436f142ec90ba1b3acbabf');
INSERT INTO "leases_generation" VALUES('paid again','69f4524c355831ad7450d4da538dc968');
CREATE TABLE leases_installation (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    id TEXT NOT NULL
);
INSERT INTO "leases_installation" VALUES(1,'7ae1fd2fd633c6f7b9d858bb3cc5022b');
CREATE TABLE leases_job (moved_to_leases_queue INTEGER);
CREATE TABLE leases_lock (
    name TEXT NOT NULL PRIMARY KEY,
    job TEXT NOT NULL,
    epoch INTEGER NOT NULL
);
INSERT INTO "leases_lock" VALUES('account/ada','deposit/@20270108T173657.527704Z-2c45059959f0',1);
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
    attempt_state TEXT NOT NULL DEFAULT 'ended' CHECK (
        attempt_state = 'ended' OR attempt_state = 'counted' OR attempt_state = 'uncounted'
    ),
    owner TEXT,
    place TEXT,
    reason_kind TEXT NOT NULL DEFAULT 'other' CHECK (
        reason_kind = 'other' OR reason_kind = 'worker died' OR reason_kind = 'held up'
        OR reason_kind = 'blocked'
    ),
    lock_waits INTEGER NOT NULL DEFAULT 0,
    reason TEXT,
    queue TEXT NOT NULL DEFAULT 'default',
    priority INTEGER NOT NULL DEFAULT 0,
    ready_at INTEGER NOT NULL DEFAULT 0,
    lane TEXT NOT NULL DEFAULT '',
    task TEXT,
    lock_name TEXT,
    origin TEXT,
    result_error TEXT,
    result TEXT,
    payload TEXT
);
INSERT INTO "leases_queue" VALUES(1,'echo','done',0,1,1,'ended',NULL,NULL,'other',0,NULL,'payloads',0,1799429797717,'',NULL,NULL,NULL,NULL,'{"text":"\u00e9"}','{"text":"\u00e9"}');
INSERT INTO "leases_queue" VALUES(2,'later','open',1799430397814,0,0,'ended',NULL,NULL,'other',0,NULL,'payloads',0,1799429797814,'',NULL,NULL,NULL,NULL,NULL,'[1,null]');
INSERT INTO "leases_queue" VALUES(3,'urgent','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,'payloads',3,1799429797821,'',NULL,NULL,NULL,NULL,NULL,'2');
INSERT INTO "leases_queue" VALUES(4,'paid','given up',1799429799307,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','operations',0,1799429799187,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(5,'paid again','given up',1799429799453,1,2,'ended',NULL,NULL,'other',0,'RuntimeError: broken','operations',0,1799429799396,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(6,'marked','given up',1799429800126,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','marks',0,1799429800004,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(7,'tool','given up',1799429801022,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','tools',0,1799429800608,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(8,'typed','given up',1799429801976,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','tools',0,1799429801620,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(9,'agent','given up',1799429803466,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','agents',0,1799429802789,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(10,'listed','given up',1799429804925,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','agents',0,1799429804328,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(11,'asked/1','done',0,1,1,'ended',NULL,NULL,'other',0,NULL,'turns',0,1799429805687,'',NULL,NULL,NULL,NULL,'""',NULL);
INSERT INTO "leases_queue" VALUES(12,'broken/1','given up',1799429811024,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken During task with name ''settle'' and id ''2445cc3f-f26c-1d9d-6b21-30fbdd3acbbb''','turns',0,1799429805687,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(13,'crashed','open',1799429817703,2,2,'counted','host:17865',NULL,'worker died',0,'its worker died','crashed',0,1799429812672,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(14,'uncounted','open',0,0,1,'uncounted',NULL,NULL,'other',0,NULL,'uncounted',0,1799429814696,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(15,'sent','done',0,1,1,'ended',NULL,NULL,'other',0,NULL,'effects',0,1799429815554,'',NULL,NULL,NULL,NULL,'["sent","mail"]',NULL);
INSERT INTO "leases_queue" VALUES(16,'failed','given up',1799429815722,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','effects',0,1799429815554,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(17,'unknown','unknown',1799429815752,1,1,'ended',NULL,NULL,'other',0,'TimeoutError','effects',0,1799429815554,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(18,'resolved','open',0,0,1,'ended',NULL,NULL,'other',0,NULL,'effects',0,1799429815803,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(19,'running','open',0,1,1,'counted','host:17922',NULL,'other',0,NULL,'effects',1,1799429815843,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(20,'waiting','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,'effects',0,1799429815875,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(21,'done','done',0,1,1,'ended',NULL,NULL,'other',0,NULL,'default',0,1799429816575,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(22,'given up','given up',1799429816810,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','default',0,1799429816575,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(23,'cancelled','cancelled',0,0,0,'ended',NULL,NULL,'other',0,NULL,'default',0,1799429816575,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(24,'backoff','open',1799429817898,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','default',0,1799429816852,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(25,'dead','open',0,1,1,'counted','host:17958','/srv/app/.dead.txt.leases-9lnuo8crdq7ur01','other',0,NULL,'default',0,1799429816852,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(26,'z waiting','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,'default',0,1799429816852,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(27,'a waiting é','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,'default',0,1799429816852,'',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(28,'deposit/@20270108T173657.517390Z-5209ed59c85f','given up',1799429817543,1,1,'ended',NULL,NULL,'other',0,'negative','tasks',0,1799429817519,'tasks','deposit','account/ada','generated',NULL,NULL,'{"account":"ada","amount":-1}');
INSERT INTO "leases_queue" VALUES(29,'deposit/@20270108T173657.527704Z-2c45059959f0','open',0,1,1,'counted','host:17998',NULL,'other',0,NULL,'tasks',0,1799429817527,'tasks','deposit','account/ada','generated',NULL,NULL,'{"account":"ada","amount":1}');
INSERT INTO "leases_queue" VALUES(30,'deposit/@20270108T173657.532160Z-a656e3cd0a89','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,'tasks',0,1799429817532,'tasks','deposit','account/ada','generated',NULL,NULL,'{"account":"ada","amount":2}');
INSERT INTO "leases_queue" VALUES(31,'notify/@20270108T173657.543627Z-f18ce62ff9a7','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,'hooks',0,1799429817543,'tasks','notify',NULL,'hook',NULL,NULL,'{"name":"deposit/@20270108T173657.517390Z-5209ed59c85f","state":"given up","reason":"negative","epoch":1}');
CREATE TABLE leases_retention (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    max_age_ms INTEGER CHECK (max_age_ms >= 1),
    max_events INTEGER CHECK (max_events >= 1)
);
INSERT INTO "leases_retention" VALUES(1,NULL,5000);
CREATE TABLE leases_schedule (
    task TEXT NOT NULL PRIMARY KEY,
    last_time INTEGER NOT NULL,
    job TEXT,
    versions TEXT NOT NULL
);
INSERT INTO "leases_schedule" VALUES('sweep',0,NULL,'{"every 60000 ms": 1799429817502}');
CREATE TABLE leases_schema (version INTEGER PRIMARY KEY);
INSERT INTO "leases_schema" VALUES(5);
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
INSERT INTO "sink" VALUES('marked',1,0,0,NULL);
INSERT INTO "sink" VALUES('tool',1,0,0,NULL);
INSERT INTO "sink" VALUES('typed',1,0,0,NULL);
INSERT INTO "sink" VALUES('agent',1,0,0,NULL);
INSERT INTO "sink" VALUES('listed',1,0,0,NULL);
INSERT INTO "sink" VALUES('asked/1',1,1,0,'done');
INSERT INTO "sink" VALUES('asked',1,0,0,NULL);
INSERT INTO "sink" VALUES('broken/1',1,0,0,NULL);
INSERT INTO "sink" VALUES('broken',1,0,0,NULL);
INSERT INTO "sink" VALUES('crashed',2,0,0,NULL);
INSERT INTO "sink" VALUES('uncounted',1,0,0,NULL);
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
INSERT INTO "sink" VALUES('deposit/@20270108T173657.517390Z-5209ed59c85f',1,0,0,NULL);
INSERT INTO "sink" VALUES('deposit/@20270108T173657.527704Z-2c45059959f0',1,0,0,NULL);
CREATE INDEX leases_event_name ON leases_event (substr(name, 1, 500), (number + 0));
CREATE INDEX leases_queue_order
ON leases_queue (state, queue, lane, due DESC, priority DESC, ready_at, number)
;
CREATE INDEX leases_effect_open ON leases_effect (name) WHERE state = 'open';
COMMIT;
