//! Named time zones in the built-in `busybox` image.

use std::path::Path;

use husk_prerequisites::TZDATA;
use husk_test_support::husk::run_text;

#[test]
fn zones_come_from_the_table_or_from_mounts() {
    if !TZDATA.check(Path::new("/usr/share/zoneinfo/Europe/Berlin").is_file()) {
        return;
    }

    // Germany had no daylight saving time in July 1975, which only the zone's file records.
    let ended = run_text(
        "
apiVersion: v1
kind: Pod
metadata: {name: zones}
spec:
  restartPolicy: Never
  volumes:
  - {name: all, hostPath: {path: /usr/share/zoneinfo}}
  - {name: one, hostPath: {path: /usr/share/zoneinfo/Asia/Tokyo, type: File}}
  containers:
  - name: table
    image: busybox
    command: &dates [sh, -c, 'date -d @1719828000 +%H%Z; date -d @173440800 +%H%Z']
    env: &berlin [{name: TZ, value: Europe/Berlin}]
  - {name: database, image: busybox, command: *dates, env: *berlin, volumeMounts: [{name: all, mountPath: /usr/share/zoneinfo}]}
  - {name: localtime, image: busybox, command: *dates, volumeMounts: [{name: one, mountPath: /etc/localtime}]}
  - {name: unset, image: busybox, command: *dates}
",
        &[],
    );
    assert_eq!(ended.log("table"), ["12CEST", "12CEST"], "{}", ended.stderr);
    assert_eq!(ended.log("database"), ["12CEST", "11CET"]);
    assert_eq!(ended.log("localtime"), ["19JST", "19JST"]);
    assert_eq!(ended.log("unset"), ["10UTC", "10UTC"]);
}
