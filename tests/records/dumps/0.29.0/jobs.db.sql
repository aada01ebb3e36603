-- Written at 1799586343162
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('agent','host:7835',1,0,NULL);
INSERT INTO "lease" VALUES('asked','turn ba1ab4d9cbc1aab1889724b1eb6d2ebb/1 on host:7845',1,0,NULL);
INSERT INTO "lease" VALUES('asked/1','host:7845',1,1799586364798,'done');
INSERT INTO "lease" VALUES('backoff','host:7871',1,0,NULL);
INSERT INTO "lease" VALUES('broken','turn 59be637bb2a374a0f52f9f29bf0809fb/1 on host:7845',1,0,NULL);
INSERT INTO "lease" VALUES('broken/1','host:7845',1,0,NULL);
INSERT INTO "lease" VALUES('crashed','host:7861',2,1799586340746,NULL);
INSERT INTO "lease" VALUES('dead','host:7871',1,1799586940814,NULL);
INSERT INTO "lease" VALUES('deposit/@20270110T130541.069512Z-9dbeecca9e03','host:7875',1,0,NULL);
INSERT INTO "lease" VALUES('deposit/@20270110T130541.073779Z-c7f0be55c144','host:7875',1,1799586941087,NULL);
INSERT INTO "lease" VALUES('done','host:7871',1,1799586370741,'done');
INSERT INTO "lease" VALUES('echo','host:7824',1,1799586360299,'done');
INSERT INTO "lease" VALUES('failed','host:7868',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/backoff.txt','host:7871',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/dead.txt','host:7871',1,1799586940819,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/done.txt','host:7871',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/given up.txt','host:7871',1,0,NULL);
INSERT INTO "lease" VALUES('forgotten','',1,0,NULL);
INSERT INTO "lease" VALUES('given up','host:7871',1,0,NULL);
INSERT INTO "lease" VALUES('listed','host:7843',1,0,NULL);
INSERT INTO "lease" VALUES('marked','host:7829',1,0,NULL);
INSERT INTO "lease" VALUES('once','host:7871',1,1799586370708,'done');
INSERT INTO "lease" VALUES('paid','host:7826',1,0,NULL);
INSERT INTO "lease" VALUES('paid again','host:7826',2,0,NULL);
INSERT INTO "lease" VALUES('parent','host:7877',1,1799586941280,NULL);
INSERT INTO "lease" VALUES('reindex/@20270110T130543.073419Z-1c670c4966db','host:7879',1,1799586943138,NULL);
INSERT INTO "lease" VALUES('resolved','host:7868',1,0,NULL);
INSERT INTO "lease" VALUES('running','host:7868',1,1799586940516,NULL);
INSERT INTO "lease" VALUES('sent','host:7868',1,1799586370388,'done');
INSERT INTO "lease" VALUES('tool','host:7831',1,0,NULL);
INSERT INTO "lease" VALUES('typed','host:7833',1,0,NULL);
INSERT INTO "lease" VALUES('uncounted','host:7863',1,1799586940003,NULL);
INSERT INTO "lease" VALUES('unknown','host:7868',1,0,NULL);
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
INSERT INTO "leases_effect" VALUES('marked','mail','7deee6c18bad55fa39aec9e30a3623c4','done',1,1,0,0,0,1,'aa584eb06eb47e513a6f88b66921923c','{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["marked","mail"]');
INSERT INTO "leases_effect" VALUES('marked','refund','220507c85aa2d3a2531533461d954c7d','done',1,1,0,0,0,1,'1215bffda78ce4c5d6e32e13b2c717cd','{"tick":7,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["marked","refund"]');
INSERT INTO "leases_effect" VALUES('tool','send(to="ada")','f059fd10cbb828075c7f288a3b97db57','done',2,2,0,0,0,1,'514bb252ab44092437e8a4ef71c1001b','{"digests":{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},"refusals":[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]]],"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"},"tick":10,"identity":"d880def5a36d3c36bbaa458dc03c458d/1","act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'"sent"');
INSERT INTO "leases_effect" VALUES('typed','send(to="ada")','804866d70c2d7c5bfe5342ea027354f8','done',2,2,0,0,0,1,'a0268b611675fd4f768dc8718e4fa02b','{"digests":{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},"refusals":[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]]],"result_type":"Letter","details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"},"tick":10,"identity":"d880def5a36d3c36bbaa458dc03c458d/1","act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'{"lines":["sent"]}');
INSERT INTO "leases_effect" VALUES('agent','model/4bb4c7057f6b2b040563ce1cee67e778/0','d0c213a8aaaf4ff073e1470b7704dc3d','done',1,1,1,0,0,1,'8cf145c78801885a56764d10e98eaadc','{"tick":5,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"5065e20ae1c75b10651f662e02f51ca7","task_ids":[],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.01}}',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO "leases_effect" VALUES('agent','act()','9514815deb38e2c09cd9da3e779b1801','done',1,1,0,0,0,1,'0428afd9d145b0444737a40e5e7076a7','{"digests":{"call":"06ac2a64a0644254ede69d71b428eb9b"},"tick":10,"identity":"6bab02028ccb81b0f5386e3fb5fca689/1","act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["agent","from the dump: True"]');
INSERT INTO "leases_effect" VALUES('listed','model/af1f7357df07a83e61fa60310ff92e9a/0','c3cf24ae375d77c894b701f9abab6cb8','done',1,1,1,0,0,1,'01f883897d2e92a23c10bc8d7aaef13c','{"tick":5,"request":{"parts":{},"place":"5065e20ae1c75b10651f662e02f51ca7","task_ids":[],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.01}}',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO "leases_effect" VALUES('listed','act()','95bfeb577157cd9ea9565d68904c936c','done',1,1,0,0,0,1,'31c43e0c37682c2b1572bd872962eabf','{"digests":{"call":"68c4715516f19bd843b6db8f25b18728"},"tick":12,"identity":"8a52721dfb56fa5993d219f2deed2067/1","act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["listed","from the dump: True"]');
INSERT INTO "leases_effect" VALUES('asked/1','model/39a927ec37054732daab643311f5c547/0','a07c2ebe2b9d7dcd37f1e67d4bf8b9b4','done',1,1,1,0,0,1,'aa060f4f0aca165b9074cbeed32d7e8d','{"tick":13,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"1c41214ebe2c61efb8c8b4d97e364c0c","task_ids":[["5d2bdd5ea7b68de1a2c90bdea3a7579f","aca147e523fb2e0db0ec01abcc8858ee"]],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.01},"marks":["c66790da 8000 910b44ba"]}',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO "leases_effect" VALUES('asked/1','note(text="from the dump: True")','f33f5cb7cfa21f551672b7373b2b201c','done',1,1,0,0,0,1,'220be8d8cb8f65d3a7050970b5de6f10','{"digests":{"text":"dd160cad8913067f39dab9d6bd4c17d4"},"tick":18,"identity":"09551eae44316ed8945495d362303c17/1","place":"1c41214ebe2c61efb8c8b4d97e364c0c","marks":["c66790da 8000 910b44ba"],"act":{"enclosing":[],"task":["9ce0de7aed43eae6493853c1e4bec165","8000","abf822a4b69205e8da700a21cadb0b50"],"task_ids":[["5d2bdd5ea7b68de1a2c90bdea3a7579f","aca147e523fb2e0db0ec01abcc8858ee"]],"position":"4419dca0640df55a1fd338f1a8999e33"}}',NULL,NULL);
INSERT INTO "leases_effect" VALUES('broken/1','model/4a543f45f3a6a026fc07dc75250a6fee/0','a4142352566bee00fec388da82170681','done',1,1,1,0,0,1,'2e18e285ea6624641cf3505c3e8639ff','{"tick":36,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"9aad0ac57b9fd97a4825f9e352290cf8","task_ids":[["a303cf2ee79f986b7f34b4f046dc694d","641ff1fe90dda6902286e4a9406e050a"]],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{}},"marks":["f526795c 8000 910b44ba"]}',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO "leases_effect" VALUES('broken/1','note(text="from the dump: True")','f19778095f165c215e0b530cea69a8d1','done',1,1,0,0,0,1,'a66db78fca3a2b92015c78eeaa871a8b','{"digests":{"text":"dd160cad8913067f39dab9d6bd4c17d4"},"tick":41,"identity":"f17c7edf4a4a552d9ccb0f9848a42710/1","place":"9aad0ac57b9fd97a4825f9e352290cf8","marks":["f526795c 8000 910b44ba"],"act":{"enclosing":[],"task":["374460a663210375a29c1441166157d3","8000","abf822a4b69205e8da700a21cadb0b50"],"task_ids":[["a303cf2ee79f986b7f34b4f046dc694d","641ff1fe90dda6902286e4a9406e050a"]],"position":"4419dca0640df55a1fd338f1a8999e33"}}',NULL,NULL);
INSERT INTO "leases_effect" VALUES('sent','mail','b3f967260a18ed360b415a55665d0d2a','done',1,1,0,0,0,1,'834a2bc7a528393f8e203ca091585345','{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["sent","mail"]');
INSERT INTO "leases_effect" VALUES('failed','mail','2d18a1c2393cbe67a12096de240c72e9','done',1,1,0,0,0,1,'75f954e709f888957018b3789a6cc95c','{"tick":7,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["failed","mail"]');
INSERT INTO "leases_effect" VALUES('unknown','mail','6878d3b6dcdfa37c3000d772fcb4c722','open',1,1,0,0,0,1,'509defb4a472aa3f7ce5ee3da166230b','{"tick":11,"act":{"enclosing":[],"task":null,"task_ids":[]}}','TimeoutError',NULL);
INSERT INTO "leases_effect" VALUES('resolved','mail','9583a14b2915e9524e208f6869936a8f','done',1,1,0,0,1,1,'operator','{"tick":15,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'"found"');
INSERT INTO "leases_effect" VALUES('running','mail','8e06b6525a1bbd96e57bb98606ba5cc7','done',1,1,0,0,0,1,'dc97ceda9468d5dcc63331bbe4c7b179','{"tick":19,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["running","mail"]');
INSERT INTO "leases_effect" VALUES('deposit/@20270110T130541.073779Z-c7f0be55c144','pay','de7563f827c953fe14a64ac1b52d855b','done',1,1,0,0,0,1,'e49f1cb838c7c5dc9fc6fb28bdccf4c9','{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}',NULL,'["pay",1]');
CREATE TABLE leases_event (
    number INTEGER PRIMARY KEY,
    recorded_at INTEGER NOT NULL,
    name TEXT NOT NULL,
    epoch INTEGER NOT NULL,
    worker TEXT NOT NULL,
    kind TEXT NOT NULL,
    detail TEXT NOT NULL
);
INSERT INTO "leases_event" VALUES(1,1799586329629,'',0,'host:7823','retention_changed','events are kept for 30d, up to a total of 5,000');
INSERT INTO "leases_event" VALUES(2,1799586330299,'echo',1,'host:7824','started','');
INSERT INTO "leases_event" VALUES(3,1799586330306,'echo',1,'host:7824','succeeded','in 2ms');
INSERT INTO "leases_event" VALUES(4,1799586330306,'forgotten',1,'host:7824','started','');
INSERT INTO "leases_event" VALUES(5,1799586330310,'forgotten',1,'host:7824','succeeded','in 1ms');
INSERT INTO "leases_event" VALUES(6,1799586330318,'forgotten',0,'host:7824','forgotten','');
INSERT INTO "leases_event" VALUES(7,1799586330780,'paid',1,'host:7826','started','');
INSERT INTO "leases_event" VALUES(8,1799586330834,'paid',1,'host:7826','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(9,1799586330834,'paid',1,'host:7826','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(10,1799586330834,'paid again',1,'host:7826','started','');
INSERT INTO "leases_event" VALUES(11,1799586330846,'paid again',1,'host:7826','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(12,1799586330846,'paid again',1,'host:7826','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(13,1799586330856,'paid again',0,'host:7826','forgotten','');
INSERT INTO "leases_event" VALUES(14,1799586330883,'paid again',2,'host:7826','started','');
INSERT INTO "leases_event" VALUES(15,1799586330896,'paid again',2,'host:7826','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(16,1799586330896,'paid again',2,'host:7826','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(17,1799586331271,'marked',1,'host:7829','started','');
INSERT INTO "leases_event" VALUES(18,1799586331279,'marked',1,'host:7829','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(19,1799586331282,'marked',1,'host:7829','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(20,1799586331284,'marked',1,'host:7829','effect_started','step ''refund'', attempt 1');
INSERT INTO "leases_event" VALUES(21,1799586331286,'marked',1,'host:7829','effect_done','step ''refund'', attempt 1');
INSERT INTO "leases_event" VALUES(22,1799586331322,'marked',1,'host:7829','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 201, in handle
    take_path(held)
    ~~~~~~~~~^^^^^^
  File "/srv/app/old_programs.py", line 193, in take_path
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(23,1799586331322,'marked',1,'host:7829','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(24,1799586331686,'tool',1,'host:7831','started','');
INSERT INTO "leases_event" VALUES(25,1799586332022,'tool',1,'host:7831','effect_started','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(26,1799586332038,'tool',1,'host:7831','effect_cleared','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(27,1799586332042,'tool',1,'host:7831','effect_started','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(28,1799586332044,'tool',1,'host:7831','effect_done','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(29,1799586332073,'tool',1,'host:7831','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 316, in call_tool
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(30,1799586332073,'tool',1,'host:7831','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(31,1799586332544,'typed',1,'host:7833','started','');
INSERT INTO "leases_event" VALUES(32,1799586332769,'typed',1,'host:7833','effect_started','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(33,1799586332785,'typed',1,'host:7833','effect_cleared','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(34,1799586332789,'typed',1,'host:7833','effect_started','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(35,1799586332794,'typed',1,'host:7833','effect_done','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(36,1799586332829,'typed',1,'host:7833','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 316, in call_tool
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(37,1799586332829,'typed',1,'host:7833','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(38,1799586333276,'agent',1,'host:7835','started','');
INSERT INTO "leases_event" VALUES(39,1799586333661,'agent',1,'host:7835','effect_started','step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO "leases_event" VALUES(40,1799586333673,'agent',1,'host:7835','effect_done','step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO "leases_event" VALUES(41,1799586333679,'agent',1,'host:7835','effect_started','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(42,1799586333682,'agent',1,'host:7835','effect_done','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(43,1799586333719,'agent',1,'host:7835','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 353, in run_agent
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(44,1799586333719,'agent',1,'host:7835','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(45,1799586334161,'listed',1,'host:7843','started','');
INSERT INTO "leases_event" VALUES(46,1799586334320,'listed',1,'host:7843','effect_started','step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO "leases_event" VALUES(47,1799586334330,'listed',1,'host:7843','effect_done','step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO "leases_event" VALUES(48,1799586334335,'listed',1,'host:7843','effect_started','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(49,1799586334339,'listed',1,'host:7843','effect_done','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(50,1799586334373,'listed',1,'host:7843','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 353, in run_agent
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(51,1799586334373,'listed',1,'host:7843','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(52,1799586334798,'asked/1',1,'host:7845','started','');
INSERT INTO "leases_event" VALUES(53,1799586337554,'asked/1',1,'host:7845','effect_started','step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO "leases_event" VALUES(54,1799586337565,'asked/1',1,'host:7845','effect_done','step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO "leases_event" VALUES(55,1799586337570,'asked/1',1,'host:7845','effect_started','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(56,1799586337578,'asked/1',1,'host:7845','effect_done','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(57,1799586337592,'asked/1',1,'host:7845','succeeded','in 3s');
INSERT INTO "leases_event" VALUES(58,1799586337592,'broken/1',1,'host:7845','started','');
INSERT INTO "leases_event" VALUES(59,1799586337624,'broken/1',1,'host:7845','effect_started','step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO "leases_event" VALUES(60,1799586337627,'broken/1',1,'host:7845','effect_done','step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO "leases_event" VALUES(61,1799586337631,'broken/1',1,'host:7845','effect_started','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(62,1799586337633,'broken/1',1,'host:7845','effect_done','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(63,1799586337669,'broken/1',1,'host:7845','failed','RuntimeError: broken During task with name ''settle'' and id ''2ad22c15-c5e8-1c11-5f3f-058ab0e27e66''Traceback (most recent call last):
  File "/srv/app/old_programs.py", line 407, in run_turn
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
  File "/srv/app/old_programs.py", line 400, in settle
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken
During task with name ''settle'' and id ''2ad22c15-c5e8-1c11-5f3f-058ab0e27e66''');
INSERT INTO "leases_event" VALUES(64,1799586337669,'broken/1',1,'host:7845','given_up','RuntimeError: broken During task with name ''settle'' and id ''2ad22c15-c5e8-1c11-5f3f-058ab0e27e66''');
INSERT INTO "leases_event" VALUES(65,1799586338719,'crashed',1,'host:7859','started','');
INSERT INTO "leases_event" VALUES(66,1799586339746,'crashed',2,'host:7861','taken_over','from host:7859, whose lease expired 27ms earlier');
INSERT INTO "leases_event" VALUES(67,1799586340003,'uncounted',1,'host:7863','started','');
INSERT INTO "leases_event" VALUES(68,1799586340388,'sent',1,'host:7868','started','');
INSERT INTO "leases_event" VALUES(69,1799586340394,'sent',1,'host:7868','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(70,1799586340397,'sent',1,'host:7868','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(71,1799586340399,'sent',1,'host:7868','succeeded','in 7ms');
INSERT INTO "leases_event" VALUES(72,1799586340399,'failed',1,'host:7868','started','');
INSERT INTO "leases_event" VALUES(73,1799586340402,'failed',1,'host:7868','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(74,1799586340404,'failed',1,'host:7868','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(75,1799586340441,'failed',1,'host:7868','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 169, in send_mail
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(76,1799586340441,'failed',1,'host:7868','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(77,1799586340441,'unknown',1,'host:7868','started','');
INSERT INTO "leases_event" VALUES(78,1799586340446,'unknown',1,'host:7868','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(79,1799586340462,'unknown',1,'host:7868','failed','TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO "leases_event" VALUES(80,1799586340462,'unknown',1,'host:7868','unknown','TimeoutError');
INSERT INTO "leases_event" VALUES(81,1799586340462,'resolved',1,'host:7868','started','');
INSERT INTO "leases_event" VALUES(82,1799586340467,'resolved',1,'host:7868','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(83,1799586340475,'resolved',1,'host:7868','failed','TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO "leases_event" VALUES(84,1799586340475,'resolved',1,'host:7868','unknown','TimeoutError');
INSERT INTO "leases_event" VALUES(85,1799586340488,'resolved',1,'host:7868','resolved','step ''mail'', attempt 1: it took effect');
INSERT INTO "leases_event" VALUES(86,1799586340516,'running',1,'host:7868','started','');
INSERT INTO "leases_event" VALUES(87,1799586340522,'running',1,'host:7868','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(88,1799586340525,'running',1,'host:7868','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(89,1799586340708,'once',1,'host:7871','started','');
INSERT INTO "leases_event" VALUES(90,1799586340712,'once',1,'host:7871','succeeded','in 0ms');
INSERT INTO "leases_event" VALUES(91,1799586340725,'cancelled',0,'host:7871','cancelled','');
INSERT INTO "leases_event" VALUES(92,1799586340741,'done',1,'host:7871','started','');
INSERT INTO "leases_event" VALUES(93,1799586340754,'done',1,'host:7871','succeeded','published done.txt in 7ms');
INSERT INTO "leases_event" VALUES(94,1799586340754,'given up',1,'host:7871','started','');
INSERT INTO "leases_event" VALUES(95,1799586340785,'given up',1,'host:7871','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(96,1799586340785,'given up',1,'host:7871','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(97,1799586340804,'backoff',1,'host:7871','started','');
INSERT INTO "leases_event" VALUES(98,1799586340814,'backoff',1,'host:7871','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(99,1799586340814,'dead',1,'host:7871','started','');
INSERT INTO "leases_event" VALUES(100,1799586341079,'deposit/@20270110T130541.069512Z-9dbeecca9e03',1,'host:7875','started','');
INSERT INTO "leases_event" VALUES(101,1799586341083,'deposit/@20270110T130541.069512Z-9dbeecca9e03',1,'host:7875','failed','negative');
INSERT INTO "leases_event" VALUES(102,1799586341083,'deposit/@20270110T130541.069512Z-9dbeecca9e03',1,'host:7875','given_up','negative');
INSERT INTO "leases_event" VALUES(103,1799586341087,'deposit/@20270110T130541.073779Z-c7f0be55c144',1,'host:7875','started','');
INSERT INTO "leases_event" VALUES(104,1799586341089,'deposit/@20270110T130541.073779Z-c7f0be55c144',1,'host:7875','effect_started','step ''pay'', attempt 1');
INSERT INTO "leases_event" VALUES(105,1799586341091,'deposit/@20270110T130541.073779Z-c7f0be55c144',1,'host:7875','effect_done','step ''pay'', attempt 1');
INSERT INTO "leases_event" VALUES(106,1799586341280,'parent',1,'host:7877','started','');
INSERT INTO "leases_event" VALUES(107,1799586343138,'reindex/@20270110T130543.073419Z-1c670c4966db',1,'host:7879','started','');
CREATE TABLE leases_generation (name TEXT NOT NULL PRIMARY KEY, generation TEXT NOT NULL);
INSERT INTO "leases_generation" VALUES('forgotten','c7a2170c4d47517ab8389a833c26d8f8');
INSERT INTO "leases_generation" VALUES('paid again','ca609c9a2f582903b710a31fed33935a');
CREATE TABLE leases_installation (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    id TEXT NOT NULL,
    last_removed TEXT NOT NULL DEFAULT ''
);
INSERT INTO "leases_installation" VALUES(1,'aa8cada280adab5efdf832b3e37d7fce','');
CREATE TABLE leases_job (moved_to_leases_queue INTEGER);
CREATE TABLE leases_lock (
    name TEXT NOT NULL PRIMARY KEY,
    job TEXT NOT NULL,
    epoch INTEGER NOT NULL,
    ttl_ms INTEGER NOT NULL DEFAULT 0,
    kept_until INTEGER NOT NULL DEFAULT 0,
    profile TEXT NOT NULL DEFAULT '',
    next_profile TEXT,
    patience_ms INTEGER NOT NULL DEFAULT 0
);
INSERT INTO "leases_lock" VALUES('account/ada','deposit/@20270110T130541.073779Z-c7f0be55c144',1,600000,0,'3709170ae9467ded',NULL,0);
INSERT INTO "leases_lock" VALUES('unique reindex 3ff2ccfa5735bb13162a93472e2ba59a','reindex/@20270110T130543.073419Z-1c670c4966db',1,600000,0,'02eb8860406a615d',NULL,0);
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
    error_type TEXT,
    queue TEXT NOT NULL DEFAULT 'default',
    priority INTEGER NOT NULL DEFAULT 0,
    ready_at INTEGER NOT NULL DEFAULT 0,
    lane TEXT NOT NULL DEFAULT '',
    task TEXT,
    lock_name TEXT,
    origin TEXT,
    added_at INTEGER NOT NULL DEFAULT 0,
    started_at INTEGER NOT NULL DEFAULT 0,
    finished_at INTEGER NOT NULL DEFAULT 0,
    unique_key TEXT,
    parent TEXT,
    parent_generation TEXT,
    left_by TEXT,
    earlier_owners TEXT,
    progress TEXT,
    result_error TEXT,
    result TEXT,
    payload TEXT
);
INSERT INTO "leases_queue" VALUES(1,'echo','done',0,1,1,'ended',NULL,NULL,'other',0,NULL,NULL,'payloads',0,1799586330235,'',NULL,NULL,NULL,1799586330235,1799586330299,1799586330306,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{"text":"\u00e9"}','{"text":"\u00e9"}');
INSERT INTO "leases_queue" VALUES(2,'later','open',1799586930333,0,0,'ended',NULL,NULL,'other',0,NULL,NULL,'payloads',0,1799586330333,'',NULL,NULL,NULL,1799586330333,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'[1,null]');
INSERT INTO "leases_queue" VALUES(3,'urgent','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,NULL,'payloads',3,1799586330340,'',NULL,NULL,NULL,1799586330340,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'2');
INSERT INTO "leases_queue" VALUES(4,'paid','given up',1799586330834,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','RuntimeError','operations',0,1799586330766,'',NULL,NULL,NULL,1799586330766,1799586330780,1799586330834,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(5,'paid again','given up',1799586330896,1,2,'ended',NULL,NULL,'other',0,'RuntimeError: broken','RuntimeError','operations',0,1799586330867,'',NULL,NULL,NULL,1799586330867,1799586330883,1799586330896,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(6,'marked','given up',1799586331322,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','RuntimeError','marks',0,1799586331250,'',NULL,NULL,NULL,1799586331250,1799586331271,1799586331322,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(7,'tool','given up',1799586332073,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','RuntimeError','tools',0,1799586331663,'',NULL,NULL,NULL,1799586331663,1799586331686,1799586332073,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(8,'typed','given up',1799586332829,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','RuntimeError','tools',0,1799586332525,'',NULL,NULL,NULL,1799586332525,1799586332544,1799586332829,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(9,'agent','given up',1799586333719,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','RuntimeError','agents',0,1799586333247,'',NULL,NULL,NULL,1799586333247,1799586333276,1799586333719,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(10,'listed','given up',1799586334373,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','RuntimeError','agents',0,1799586334138,'',NULL,NULL,NULL,1799586334138,1799586334161,1799586334373,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(11,'asked/1','done',0,1,1,'ended',NULL,NULL,'other',0,NULL,NULL,'turns',0,1799586334776,'',NULL,NULL,NULL,1799586334776,1799586334798,1799586337592,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'""',NULL);
INSERT INTO "leases_queue" VALUES(12,'broken/1','given up',1799586337669,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken During task with name ''settle'' and id ''2ad22c15-c5e8-1c11-5f3f-058ab0e27e66''','RuntimeError','turns',0,1799586334776,'',NULL,NULL,NULL,1799586334776,1799586337592,1799586337669,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(13,'crashed','open',1799586343746,2,2,'counted','host:7861',NULL,'worker died',0,'its worker died',NULL,'crashed',0,1799586338702,'',NULL,NULL,NULL,1799586338702,1799586339746,0,NULL,NULL,NULL,NULL,'host:7859',NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(14,'uncounted','open',0,0,1,'uncounted',NULL,NULL,'other',0,NULL,NULL,'uncounted',0,1799586339984,'',NULL,NULL,NULL,1799586339984,1799586340003,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(15,'sent','done',0,1,1,'ended',NULL,NULL,'other',0,NULL,NULL,'effects',0,1799586340372,'',NULL,NULL,NULL,1799586340372,1799586340388,1799586340399,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'["sent","mail"]',NULL);
INSERT INTO "leases_queue" VALUES(16,'failed','given up',1799586340441,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','RuntimeError','effects',0,1799586340372,'',NULL,NULL,NULL,1799586340372,1799586340399,1799586340441,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(17,'unknown','unknown',1799586340462,1,1,'ended',NULL,NULL,'other',0,'TimeoutError','TimeoutError','effects',0,1799586340372,'',NULL,NULL,NULL,1799586340372,1799586340441,1799586340462,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(18,'resolved','open',0,0,1,'ended',NULL,NULL,'other',0,NULL,NULL,'effects',0,1799586340488,'',NULL,NULL,NULL,1799586340372,1799586340462,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(19,'running','open',0,1,1,'counted','host:7868',NULL,'other',0,NULL,NULL,'effects',1,1799586340499,'',NULL,NULL,NULL,1799586340499,1799586340516,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(20,'waiting','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,NULL,'effects',0,1799586340507,'',NULL,NULL,NULL,1799586340507,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(21,'done','done',0,1,1,'ended',NULL,NULL,'other',0,NULL,NULL,'default',0,1799586340719,'',NULL,NULL,NULL,1799586340719,1799586340741,1799586340754,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(22,'given up','given up',1799586340785,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','RuntimeError','default',0,1799586340719,'',NULL,NULL,NULL,1799586340719,1799586340754,1799586340785,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(23,'cancelled','cancelled',0,0,0,'ended',NULL,NULL,'other',0,NULL,NULL,'default',0,1799586340719,'',NULL,NULL,NULL,1799586340719,0,1799586340725,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(24,'backoff','open',1799586341814,1,1,'ended',NULL,NULL,'other',0,'RuntimeError: broken','RuntimeError','default',0,1799586340796,'',NULL,NULL,NULL,1799586340796,1799586340804,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(25,'dead','open',0,1,1,'counted','host:7871','/srv/app/.dead.txt.leases-9loxn2awa655vdi','other',0,NULL,NULL,'default',0,1799586340796,'',NULL,NULL,NULL,1799586340796,1799586340814,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(26,'z waiting','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,NULL,'default',0,1799586340796,'',NULL,NULL,NULL,1799586340796,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(27,'a waiting é','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,NULL,'default',0,1799586340796,'',NULL,NULL,NULL,1799586340796,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(28,'deposit/@20270110T130541.069512Z-9dbeecca9e03','given up',1799586341083,1,1,'ended',NULL,NULL,'other',0,'negative','leasekit.errors.GiveUp','tasks',0,1799586341071,'tasks','deposit','account/ada','generated',1799586341071,1799586341079,1799586341083,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{"account":"ada","amount":-1}');
INSERT INTO "leases_queue" VALUES(29,'deposit/@20270110T130541.073779Z-c7f0be55c144','open',0,1,1,'counted','host:7875',NULL,'other',0,NULL,NULL,'tasks',0,1799586341073,'tasks','deposit','account/ada','generated',1799586341073,1799586341087,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{"account":"ada","amount":1}');
INSERT INTO "leases_queue" VALUES(30,'deposit/@20270110T130541.074594Z-57a590b31409','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,NULL,'tasks',0,1799586341074,'tasks','deposit','account/ada','generated',1799586341074,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{"account":"ada","amount":2}');
INSERT INTO "leases_queue" VALUES(31,'notify/@20270110T130541.083661Z-1089374e0ea4','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,NULL,'hooks',0,1799586341083,'tasks','notify',NULL,'hook',1799586341083,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{"name":"deposit/@20270110T130541.069512Z-9dbeecca9e03","state":"given up","reason":"negative","epoch":1}');
INSERT INTO "leases_queue" VALUES(32,'parent','open',0,1,1,'counted','host:7877',NULL,'other',0,NULL,NULL,'parents',0,1799586341237,'tasks','resize_all',NULL,NULL,1799586341237,1799586341280,0,NULL,NULL,NULL,NULL,NULL,'{"epoch": 1, "done": 1, "total": 2, "note": "resized \u00e9"}',NULL,NULL,'{}');
INSERT INTO "leases_queue" VALUES(33,'resize/@20270110T130541.237000Z-cf0e78013374458bca62a17c','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,NULL,'children',0,1799586341284,'tasks','resize',NULL,'generated',1799586341284,0,0,NULL,'parent','',NULL,NULL,NULL,NULL,NULL,'{"photo":1}');
INSERT INTO "leases_queue" VALUES(34,'reindex/@20270110T130543.073419Z-1c670c4966db','open',0,1,1,'counted','host:7879',NULL,'other',0,NULL,NULL,'unique',0,1799586343080,'tasks','reindex','unique reindex 3ff2ccfa5735bb13162a93472e2ba59a','generated',1799586343080,1799586343138,0,'3ff2ccfa5735bb13162a93472e2ba59a',NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{"page":7}');
INSERT INTO "leases_queue" VALUES(35,'reindex/@20270110T130543.082269Z-ceefe46e74c9','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,NULL,'unique',0,1799586343082,'absorbed by reindex/@20270110T130543.073419Z-1c670c4966db','reindex','unique reindex 3ff2ccfa5735bb13162a93472e2ba59a','generated',1799586343082,0,0,'3ff2ccfa5735bb13162a93472e2ba59a',NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{"page":7}');
INSERT INTO "leases_queue" VALUES(36,'reindex/@20270110T130543.083488Z-4b7f15199a0c','open',0,0,0,'ended',NULL,NULL,'other',0,NULL,NULL,'unique',0,1799586343083,'absorbed by reindex/@20270110T130543.073419Z-1c670c4966db','reindex','unique reindex 3ff2ccfa5735bb13162a93472e2ba59a','generated',1799586343083,0,0,'3ff2ccfa5735bb13162a93472e2ba59a',NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{"page":7}');
CREATE TABLE leases_retention (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    max_age_ms INTEGER CHECK (max_age_ms >= 1),
    max_events INTEGER CHECK (max_events >= 1)
);
INSERT INTO "leases_retention" VALUES(1,NULL,5000);
CREATE TABLE leases_schedule (
    queue TEXT NOT NULL DEFAULT '',
    task TEXT NOT NULL,
    last_time INTEGER NOT NULL,
    skipped_time INTEGER NOT NULL DEFAULT 0,
    named_until INTEGER NOT NULL DEFAULT 0,
    job TEXT,
    versions TEXT NOT NULL,
    created_at INTEGER NOT NULL DEFAULT 0,
    expression TEXT NOT NULL DEFAULT '',
    timezone TEXT,
    next_time INTEGER NOT NULL DEFAULT 0,
    skipped_by TEXT,
    skipped_since INTEGER NOT NULL DEFAULT 0,
    PRIMARY KEY (queue, task)
);
INSERT INTO "leases_schedule" VALUES('schedule','sweep',0,0,0,NULL,'{"every 60000 ms": 1799586341059}',1799586341059,'every 1m',NULL,1799586360000,NULL,0);
CREATE TABLE leases_schema (version INTEGER PRIMARY KEY);
INSERT INTO "leases_schema" VALUES(6);
CREATE TABLE leases_worker (
    token TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    version TEXT NOT NULL,
    slots INTEGER NOT NULL,
    started_at INTEGER NOT NULL,
    seen_at INTEGER NOT NULL,
    is_draining INTEGER NOT NULL,
    queues TEXT NOT NULL,
    tasks TEXT
);
INSERT INTO "leases_worker" VALUES('a47083be4d828aa8940652ce90870776','host:7877','0.29.0',1,1799586341274,1799586342786,0,'["parents"]','["reindex", "resize", "resize_all"]');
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
INSERT INTO "sink" VALUES('deposit/@20270110T130541.069512Z-9dbeecca9e03',1,0,0,NULL);
INSERT INTO "sink" VALUES('deposit/@20270110T130541.073779Z-c7f0be55c144',1,0,0,NULL);
INSERT INTO "sink" VALUES('parent',1,0,0,NULL);
INSERT INTO "sink" VALUES('reindex/@20270110T130543.073419Z-1c670c4966db',1,0,0,NULL);
CREATE INDEX leases_event_name ON leases_event (substr(name, 1, 500), (number + 0));
CREATE INDEX leases_queue_order
ON leases_queue (state, queue, lane, due DESC, priority DESC, ready_at, number)
;
CREATE INDEX leases_queue_unique ON leases_queue (unique_key)
WHERE unique_key IS NOT NULL AND due = 0
;
CREATE INDEX leases_effect_open ON leases_effect (name) WHERE state = 'open';
COMMIT;
