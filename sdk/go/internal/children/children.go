// Package children ends the descendants of this process. It finds none without Linux's /proc.
package children

import (
	"bytes"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
)

// A Set has descendants that were stopped. Unlike a killed one, a stopped one lets nothing that
// waits for it go on to its next step.
type Set struct{ stopped sync.Map }

// Stop stops descendants until it finds no further one.
func (s *Set) Stop() {
	self := os.Getpid()
	if seen, _ := os.Readlink("/proc/self"); seen != strconv.Itoa(self) {
		return // The numbers are those of another PID namespace.
	}
	parents := map[int]int{}
	for found := true; found; {
		found = false
		for _, pid := range processesFrom(self) {
			if _, read := parents[pid]; !read {
				parents[pid] = parentOf(pid)
			}
			if parent := parents[pid]; (parent == self || s.has(parent)) && !s.has(pid) {
				found = true
				s.stopped.Store(pid, nil)
				syscall.Kill(pid, syscall.SIGSTOP)
			}
		}
	}
}

// Kill kills those that Stop has found so far.
func (s *Set) Kill() {
	for pid := range s.stopped.Range {
		syscall.Kill(pid.(int), syscall.SIGKILL)
	}
}

func (s *Set) has(pid int) bool {
	_, found := s.stopped.Load(pid)
	return found
}

// processesFrom returns all processes, beginning with those that have probably started after first.
func processesFrom(first int) (pids []int) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil {
			pids = append(pids, pid)
		}
	}
	slices.Sort(pids)
	at, _ := slices.BinarySearch(pids, first)
	return slices.Concat(pids[at:], pids[:at])
}

func parentOf(pid int) (parent int) {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]); len(fields) > 1 {
		parent, _ = strconv.Atoi(string(fields[1]))
	}
	return parent
}
