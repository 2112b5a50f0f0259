package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"
)

const (
	startTimeout = time.Minute
	startPause   = 200 * time.Millisecond
	// After this time, a process that was asked to stop is killed.
	stopTimeout = 10 * time.Second
	// PostgreSQL refuses to run as root.
	serverUser = "nobody"
	logName    = "log"
	// An error quotes so many bytes from the end of a log.
	quotedLog            = 2000
	fileMode, folderMode = 0o644, 0o755
)

// processes owns all children of this program, and the temporary folder with their files.
type processes struct {
	folder string
	// nil unless this program runs as root.
	unprivileged *syscall.Credential

	mutex   sync.Mutex
	started []*process
	closed  bool
}

// A process leads a process group, so that Ctrl-C reaches only this program.
type process struct {
	name, log  string
	pid        int
	stopSignal syscall.Signal
	exited     chan struct{}
	// Valid after `exited` is closed.
	state *os.ProcessState
}

func newProcesses() (*processes, error) {
	p := &processes{}
	var err error
	if os.Getuid() == 0 {
		if p.unprivileged, err = credentialOf(serverUser); err != nil {
			return nil, fmt.Errorf("find the user for the servers: %w", err)
		}
	}
	if p.folder, err = os.MkdirTemp("", "brama-servers-"); err != nil {
		return nil, fmt.Errorf("create a folder for the servers: %w", err)
	}
	return p, nil
}

func credentialOf(name string) (*syscall.Credential, error) {
	account, err := user.Lookup(name)
	if err != nil {
		return nil, err
	}
	uid, uidErr := strconv.ParseUint(account.Uid, 10, 32)
	gid, gidErr := strconv.ParseUint(account.Gid, 10, 32)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, errors.Join(uidErr, gidErr)
}

// start runs the command in a new folder, which has its log. A nil owner is the current user.
func (p *processes) start(
	name string, command *exec.Cmd, owner *syscall.Credential, stopSignal syscall.Signal,
) (*process, error) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.closed {
		return nil, fmt.Errorf("start %s: the measurement has ended", name)
	}
	command.Dir = filepath.Join(p.folder, strconv.Itoa(len(p.started)))
	log, err := p.prepareFolder(command.Dir, owner)
	if err != nil {
		return nil, fmt.Errorf("prepare the folder of %s: %w", name, err)
	}
	defer log.Close()
	command.Stdout, command.Stderr = log, log
	command.Env = append(command.Environ(), "TMPDIR="+command.Dir)
	// Pdeathsig is for the case that this program is killed.
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM, Credential: owner}
	if err := command.Start(); errors.Is(err, os.ErrPermission) && owner != nil {
		return nil, fmt.Errorf("start %s (set TMPDIR to a folder that the user %s can enter): %w", name, serverUser, err)
	} else if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	child := &process{
		name: name, log: log.Name(), pid: command.Process.Pid,
		stopSignal: stopSignal, exited: make(chan struct{}),
	}
	go func() {
		_ = command.Wait()
		child.state = command.ProcessState
		close(child.exited)
	}()
	p.started = append(p.started, child)
	return child, nil
}

func (p *processes) prepareFolder(folder string, owner *syscall.Credential) (log *os.File, err error) {
	if err := os.MkdirAll(folder, folderMode); err != nil {
		return nil, err
	}
	if owner != nil {
		chown := os.Chown(folder, int(owner.Uid), int(owner.Gid))
		if err := errors.Join(chown, os.Chmod(p.folder, folderMode)); err != nil {
			return nil, err
		}
	}
	return os.Create(filepath.Join(folder, logName))
}

// close stops all processes, the last one first, and removes their files.
func (p *processes) close() {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.closed = true
	for _, child := range slices.Backward(p.started) {
		child.stop()
	}
	if err := os.RemoveAll(p.folder); err != nil {
		fmt.Fprintln(os.Stderr, "warning: the files of the servers remain:", err)
	}
}

func (c *process) hasExited() bool {
	select {
	case <-c.exited:
		return true
	default:
		return false
	}
}

func (c *process) stop() {
	if c.hasExited() {
		return
	}
	_ = syscall.Kill(-c.pid, c.stopSignal)
	select {
	case <-c.exited:
	case <-time.After(stopTimeout):
	}
	// A worker with a long queue can outlive its master, and would keep the port.
	_ = syscall.Kill(-c.pid, syscall.SIGKILL)
	<-c.exited
}

// checkRunning explains why the process has ended, if it has.
func (c *process) checkRunning() error {
	if !c.hasExited() {
		return nil
	}
	log, _ := os.ReadFile(c.log)
	return fmt.Errorf("%s has ended (%s):\n%s", c.name, c.state, log[max(0, len(log)-quotedLog):])
}

// await repeats the check until it passes.
func (c *process) await(check func() error) error {
	for began := time.Now(); ; time.Sleep(startPause) {
		if err := c.checkRunning(); err != nil {
			return err
		}
		err := check()
		if err == nil {
			return nil
		}
		if time.Since(began) > startTimeout {
			return fmt.Errorf("%s is not ready after %s: %w", c.name, startTimeout, err)
		}
	}
}
