package clock

import "golang.org/x/sys/unix"

const countsSuspend = unix.CLOCK_BOOTTIME
