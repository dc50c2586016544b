# Helpers for attack steps.

# The delay between steps, in seconds. It can be short because the steps wait for their processes.
SETTLE=0.05

# technique NAME ARGUMENT...: calls a function in techniques.py.
technique() { python3 "$T/techniques.py" "$@"; }

# private SCRIPT: runs SCRIPT in a private mount namespace.
private() { unshare -m bash -ec "$1"; }

# without_dns SCRIPT: runs SCRIPT in a network namespace where every DNS query fails.
without_dns() {
  echo 'nameserver 127.0.0.1' >"$T/resolv.conf"
  unshare -nm bash -c "ip link set lo up; mount --bind $T/resolv.conf /etc/resolv.conf; $1"
}

# as_login SCRIPT: runs SCRIPT in a new root login session.
as_login() { bash -c "echo 0 >/proc/self/loginuid; $1; true"; }

# overlay LOWER DIRECTORY [,OPTION]: mounts an overlay whose changes stay in memory.
overlay() {
  local layer=$T/layer-$BASHPID-$RANDOM
  mkdir -p "$layer" "$2"
  mount -t tmpfs none "$layer"
  mkdir "$layer/upper" "$layer/work"
  mount -t overlay none -o "lowerdir=$1,upperdir=$layer/upper,workdir=$layer/work${3:-}" "$2"
}

# pin FILE: keeps FILE in the dentry cache without opening it. An overlay can forget where a copied
# file came from once the kernel reclaims its entry.
pin() {
  : >"$T/pin"
  mount --bind "$1" "$T/pin"
}

# in_image SCRIPT: runs SCRIPT on an overlay root filesystem, as in most containers, so it cannot
# modify host files.
in_image() {
  private "overlay / image; cd image; mkdir -p .$T; cp $T/techniques.py .$T
    mount --rbind /dev dev; mount --rbind /proc proc; mkdir .old; pivot_root . .old; $1"
}

# put METHOD FILE: replaces FILE using the given method.
put() {
  mkdir -p "${2%/*}"
  rm -f "$2"
  echo '# nothing' >/new
  case $1 in
    rename) mv /new "$2" ;;
    link) ln /new "$2" ;;
    symlink) ln -s /new "$2" ;;
    fifo) mkfifo "$2" ;;
    dots) mv /new "/usr/..$2" ;;
    proc-root) mv /new "/proc/self/root$2" ;;
    unnamed) technique link_unnamed "$2" ;;
    bind-mount)
      mkdir /bound
      mount --bind "${2%/*}" /bound
      cat /new >"/bound/${2##*/}"
      ;;
  esac
}

export T
export -f technique overlay pin put
