//! Rules with path patterns match a file that is opened through an alias, such as a hard link or
//! bind mount, even if the file isn't on the host's root filesystem.

use crate::harness::script_alert_outputs;

const SCRIPT: &str = r#"unshare -m /bin/bash -ec '
mkdir root; mount -t tmpfs none root; cd root
mkdir -p secrets bound upper work layered; for file in secrets/{a..e} other; do : > $file; done
cp $(type -P busybox) .
ln secrets/a hard; ln other harmless
mount --bind secrets bound
mount -t overlay none -o lowerdir=secrets,upperdir=upper,workdir=work layered
mv layered/d layered/moved; ln layered/e layered/linked
chroot . /busybox cat /hard /harmless /bound/b /layered/c /layered/moved /layered/linked'"#;

#[test]
fn links_and_mounts_resolve_to_original_path() {
    let condition = "evt.type = openat and evt.is_open_read = true and fd.name contains secrets/";
    let Some(outputs) = script_alert_outputs(SCRIPT, condition, "%fd.nameraw %fd.filename") else {
        return;
    };
    assert_eq!(
        outputs,
        [
            "/hard a",
            "/bound/b b",
            "/layered/c c",
            "/layered/moved d",
            "/layered/linked e"
        ]
    );
}
