//! A put with options has the same effect as the variant that release 0.9.0 sends for it.

use domain::LogPosition;
use domain::change::replica::Replica;
use domain::change::{Change, Put, PutOptions, VersionDetails};
use domain::feed::ChangeKind;
use domain::level::{MINIMUM_LEVEL, OPTIONS_LEVEL};
use domain::version::number::VersionNumber;
use domain::version::{Lock, Versioning};
use meta::{Command, query};

use crate::history::WEEK;
use crate::state_machine::{Cluster, name, put, whole, written};
use crate::versions::set_versioning;

#[test]
fn both_forms_of_a_put_give_identical_tables() {
    let mut cluster = Cluster::with_history(WEEK);
    cluster.run(Command::raise_level_to(OPTIONS_LEVEL));
    set_versioning(&mut cluster, Versioning::Enabled);
    let current = query::version(&cluster.tables, &name("a"), None);
    let current = current.unwrap().unwrap().at;
    let settings = query::bucket_info(&cluster.tables, &name("a").bucket);
    let replica = Replica {
        number: VersionNumber(0).next(5, 1),
        has_id: true,
        created_ms: 5,
        clocks: Default::default(),
    };
    let lock = Lock {
        until_ms: 1_000_000,
        ..Lock::default()
    };
    let s3 = || PutOptions {
        details: Some(VersionDetails {
            lock,
            attributes: vec![7],
        }),
        settings: Some(settings.clone().unwrap().changed_at),
        ..PutOptions::default()
    };
    let copy = Some(ChangeKind::Copy);
    let outdated = Some(LogPosition(1));

    #[rustfmt::skip]
    let cases = [
        ("native",          true,  PutOptions::default()),
        ("S3",              true,  s3()),
        ("form",            true,  PutOptions { kind: Some(ChangeKind::Post), ..s3() }),
        ("import",          true,  PutOptions { created_ms: Some(5), ..s3() }),
        ("replica",         true,  PutOptions { replica: Some(replica), ..s3() }),
        ("onto itself",     true,  PutOptions { kind: copy, replaces: Some(current), ..s3() }),
        ("changed object",  false, PutOptions { kind: copy, replaces: outdated, ..s3() }),
        ("changed bucket",  false, PutOptions { settings: outdated, ..s3() }),
    ];
    for (case, succeeds, options) in cases {
        let object = put("a", whole(written(b"x")), 1)
            .put_object()
            .unwrap()
            .clone();
        let new = Put { object, options };
        let old = new.clone().into_fixed_variant();
        assert!(old.level() <= MINIMUM_LEVEL, "{case}");

        let [new, old] = [Change::Put(new), old].map(|change| {
            let mut cluster = cluster.clone();
            (cluster.change(change), cluster.tables)
        });
        assert_eq!(new.0.is_ok(), succeeds, "{case}: {:?}", new.0);
        assert_eq!(new, old, "{case}");
    }
}
