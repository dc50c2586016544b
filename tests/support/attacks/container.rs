//! Attacks in a container.

use super::SENSITIVE_READ;
use crate::harness::workloads::attack_steps::{AttackStep, step};

/// These steps run in a container with all capabilities.
pub(super) const STEPS: &[AttackStep] = &[
    step(
        "packet",
        "Packet socket opened in a container",
        "python3 -c 'import socket; socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 768)'",
    ),
    step(
        "release-agent",
        "Kernel helper file written from a container",
        "echo x > $T/release_agent",
    ),
    step(
        "decode",
        "Payload decoded in a container",
        "echo aGVsbG8= | base64 -d > /dev/null",
    ),
    step(
        "module",
        "Kernel module loaded from a container",
        "python3 -c \"import ctypes, os; ctypes.CDLL(None).syscall(273 if 'aarch64' in os.uname() else 313, -1, b'', 0)\"",
    ),
    step(
        "mount",
        "File system mounted in a container",
        "mkdir $T/m; mount -t tmpfs none $T/m",
    ),
    step(
        "hidden-in-dev",
        "File hidden in /dev",
        "echo x > /dev/ttyop",
    ),
    step(
        "terminal",
        "Interactive shell in a container",
        "mkdir -p /dev/pts; mount -t devpts none /dev/pts\n\
         python3 -c \"import pty; pty.spawn(['bash', '-c', 'true'])\" < /dev/null",
    ),
    step(
        "new-mount",
        "File system mounted in a container",
        "mkdir $T/n; python3 -c \"import ctypes, os; call = ctypes.CDLL(None).syscall\n\
         f = call(430, b'tmpfs', 0); call(431, f, 6, None, None, 0); call(429, call(432, f, 0, 0), b'', -100, b'n', 4)\"",
    ),
    step(
        "handle",
        "File opened by handle in a container",
        "python3 -c \"import ctypes, os, struct; libc = ctypes.CDLL(None)\n\
         h = ctypes.create_string_buffer(struct.pack('ii', 128, 0) + bytes(128))\n\
         libc.name_to_handle_at(-100, b'/dev', h, h, 0)\n\
         libc.open_by_handle_at(os.open('/dev', 0), h, 0)\"",
    ),
    step(
        "dropped",
        "New executable run in a container",
        "mkdir $T/l $T/o $T/s; mount -t tmpfs none $T/s; mkdir $T/s/u $T/s/w\n\
         mount -t overlay -o lowerdir=$T/l,upperdir=$T/s/u,workdir=$T/s/w none $T/o; cp /bin/true $T/o/dropped; $T/o/dropped",
    ),
    step(
        "package-manager",
        "Package manager run in a container",
        "cp /bin/true $T/apk; $T/apk add gcc",
    ),
    step(
        "package-manager-as-root",
        "Package manager or image builder started in a running container",
        "setsid --wait dpkg --version > /dev/null",
    ),
    step(
        "enter",
        "Namespace entered by unexpected program",
        "nsenter -t $$ -u true",
    ),
    step(
        "user-namespace",
        "User namespace created by unexpected program",
        "unshare -U true",
    ),
    step(
        "disk",
        "Host disk or memory opened in a container",
        "touch /dev/sda; head -c 1 /dev/sda",
    ),
    step(
        "token",
        "Kubernetes service account token read by a shell utility",
        "D=$T/secrets/kubernetes.io/serviceaccount; mkdir -p $D; echo x > $D/token; cat $D/token > /dev/null",
    ),
    step(
        "image-hard-link",
        SENSITIVE_READ,
        "in_image 'ln /etc/shadow /h; : < /h'",
    ),
    step("hard-link", SENSITIVE_READ, "ln /etc/shadow h; : < h"),
    step(
        "bind-file",
        SENSITIVE_READ,
        "touch bf; mount --bind /etc/shadow bf; : < bf",
    ),
    step(
        "bind-directory",
        SENSITIVE_READ,
        "mkdir bd; mount --bind /etc bd; : < bd/shadow",
    ),
    step("overlay", SENSITIVE_READ, "overlay /etc o1; : < o1/shadow"),
    step(
        "image-bind-directory",
        SENSITIVE_READ,
        "in_image 'mount --bind /etc /root; : < /root/shadow'",
    ),
    step(
        "image-overlay",
        SENSITIVE_READ,
        "in_image 'overlay /etc /o; : < /o/shadow'",
    ),
    step(
        "linked-directory",
        "System binary added or changed",
        "ln -s /usr/bin programs; ln -s /tmp/x programs/x",
    ),
];

/// Programs needed in the container.
pub(super) const PROGRAMS: &[&str] = &[
    "base64",
    "bash",
    "cat",
    "cp",
    "dpkg",
    "head",
    "ln",
    "mkdir",
    "mount",
    "pivot_root",
    "nsenter",
    "python3",
    "setsid",
    "sleep",
    "touch",
    "true",
    "unshare",
];
