// Makes another process close one of its file descriptors, as an attacker with ptrace access can.
//
//   close-remote-fd PID FD
//
// Replaces the next syscall of the process's main thread, which then fails with EINTR. x86-64 only.
#include <err.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/user.h>
#include <sys/wait.h>

static void run_until_stop(int request, pid_t pid)
{
	if (ptrace(request, pid, NULL, NULL) != 0 || waitpid(pid, NULL, 0) != pid)
		err(1, "failed to stop the process");
}

int main(int argc, char **argv)
{
	struct user_regs_struct original, injected;

	if (argc != 3)
		errx(2, "usage: close-remote-fd PID FD");
	pid_t pid = atoi(argv[1]);

	ptrace(PTRACE_SEIZE, pid, NULL, NULL);
	run_until_stop(PTRACE_INTERRUPT, pid);
	run_until_stop(PTRACE_SYSCALL, pid);
	ptrace(PTRACE_GETREGS, pid, NULL, &original);

	injected = original;
	injected.orig_rax = SYS_close;
	injected.rdi = atoi(argv[2]);
	ptrace(PTRACE_SETREGS, pid, NULL, &injected);
	run_until_stop(PTRACE_SYSCALL, pid);
	ptrace(PTRACE_GETREGS, pid, NULL, &injected);

	original.rax = -EINTR;
	ptrace(PTRACE_SETREGS, pid, NULL, &original);
	ptrace(PTRACE_DETACH, pid, NULL, NULL);
	return injected.rax != 0;
}
