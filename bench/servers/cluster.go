package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// A cluster is three nodes in one process.
type cluster struct {
	*process
	program   string
	endpoints []string
}

// startCluster runs `brama dev` with the program that BRAMA_BIN names.
func startCluster(children *processes, port int) (*cluster, error) {
	program := os.Getenv("BRAMA_BIN")
	if program == "" {
		return nil, errors.New("BRAMA_BIN must name the node's program; scripts/bench servers builds it")
	}
	program, err := filepath.Abs(program)
	if err != nil {
		return nil, fmt.Errorf("find BRAMA_BIN: %w", err)
	}
	command := exec.Command(program, "dev", "--json", "--port", strconv.Itoa(port))
	child, err := children.start("the cluster", command, nil, syscall.SIGINT)
	if err != nil {
		return nil, err
	}
	c := &cluster{process: child, program: program}
	return c, child.await(c.readEndpoints)
}

// variablesFor gives the environment of a client. The user's own settings of Brama are left out.
func (c *cluster) variablesFor(service string) []string {
	others := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "BRAMA_") })
	return append(others, "BRAMA_ENDPOINTS="+strings.Join(c.endpoints, ","), "BRAMA_SERVICE="+service)
}

func (c *cluster) readEndpoints() error {
	log, err := os.ReadFile(c.log)
	if err != nil {
		return err
	}
	for line := range bytes.Lines(log) {
		var ready struct{ Endpoints string }
		if json.Unmarshal(line, &ready) == nil && ready.Endpoints != "" {
			c.endpoints = strings.Split(ready.Endpoints, ",")
			return nil
		}
	}
	return errors.New("it has printed no endpoints")
}
