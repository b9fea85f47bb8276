/* slow_syncs FILE PROGRAM [ARGUMENT...]
 *
 * Runs a program whose every fsync and fdatasync first waits for the milliseconds that FILE holds at
 * that moment. A seccomp filter reports these calls, because Go programs bypass LD_PRELOAD. */
#define _GNU_SOURCE
#include <err.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static unsigned read_delay_ms(const char *path) {
    unsigned ms = 0;
    FILE *file = fopen(path, "r");
    if (file) {
        if (fscanf(file, "%u", &ms) != 1) ms = 0;
        fclose(file);
    }
    return ms;
}

static void delay_syncs(int listener, const char *path) {
    for (;;) {
        struct seccomp_notif call = {0};
        /* Both ioctls fail if a signal has interrupted the call. It is then reported again. */
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call)) continue;
        unsigned ms = read_delay_ms(path);
        if (ms) usleep(1000 * ms);
        struct seccomp_notif_resp reply = {.id = call.id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
        ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &reply);
    }
}

int main(int count, char **arguments) {
    if (count < 3) errx(2, "usage: slow_syncs FILE PROGRAM [ARGUMENT...]");
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) err(1, "cannot install a seccomp filter");
    /* The program keeps this process id, so that signals reach it. */
    pid_t program = getpid(), helper = fork();
    if (helper < 0) err(1, "cannot fork");
    if (helper == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (getppid() == program) delay_syncs(listener, arguments[1]);
        return 0;
    }
    execv(arguments[2], arguments + 2);
    err(1, "cannot run %s", arguments[2]);
}
