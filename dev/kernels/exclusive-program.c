// Usage: exclusive-program CGROUP
//
// Attaches a program that allows every IPv4 connection to a cgroup, without BPF_F_ALLOW_MULTI. The
// program stays attached until the cgroup is removed.
#include <err.h>
#include <fcntl.h>
#include <linux/bpf.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <unistd.h>

static const struct bpf_insn allow[] = {
	{ .code = BPF_ALU64 | BPF_MOV | BPF_K, .dst_reg = BPF_REG_0, .imm = 1 },
	{ .code = BPF_JMP | BPF_EXIT },
};

int main(int argc, char **argv)
{
	if (argc != 2)
		errx(2, "usage: exclusive-program CGROUP");
	int cgroup = open(argv[1], O_RDONLY);
	if (cgroup < 0)
		err(1, "failed to open %s", argv[1]);

	static union bpf_attr load;
	load.prog_type = BPF_PROG_TYPE_CGROUP_SOCK_ADDR;
	load.expected_attach_type = BPF_CGROUP_INET4_CONNECT;
	load.insns = (uintptr_t)allow;
	load.insn_cnt = sizeof(allow) / sizeof(allow[0]);
	load.license = (uintptr_t)"";
	int program = syscall(SYS_bpf, BPF_PROG_LOAD, &load, sizeof(load));
	if (program < 0)
		err(1, "failed to load the program");

	static union bpf_attr attach;
	attach.target_fd = cgroup;
	attach.attach_bpf_fd = program;
	attach.attach_type = BPF_CGROUP_INET4_CONNECT;
	if (syscall(SYS_bpf, BPF_PROG_ATTACH, &attach, sizeof(attach)))
		err(1, "failed to attach the program");
}
