// Servers sends the same seeded load through several guards to real servers, and prints a table.
// Each guard has a server of its own. bench/README.md explains the figures.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
)

const (
	exitFailed = 1
	exitUsage  = 2
)

func main() {
	// Each client would log each start and end of its rejections.
	slog.SetLogLoggerLevel(slog.LevelError)
	options, err := parseOptions()
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(exitUsage)
	}
	if err := run(options); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(exitFailed)
	}
}

func run(o *options) error {
	var figures *results
	var err error
	if len(o.read) > 0 {
		figures, err = readResults(o.read)
	} else {
		figures, err = measureUntilSignal(o)
	}
	if err != nil {
		return err
	}
	if err := figures.save(o.save); err != nil {
		return err
	}
	summary := summarize(figures.runs, o.scenarios, o.guards)
	if len(summary.rows) == 0 {
		return errors.New("there is no run of these scenarios and guards; sidecars do not guard a database")
	}
	fmt.Print(table(summary))
	return errors.Join(
		writePicture(o.chart, func() string { return chart(summary) }),
		writePicture(o.timeline, func() string { return drawTimeline(figures.runs, o) }),
	)
}

// writePicture does nothing without a path.
func writePicture(path string, draw func() string) error {
	if path == "" {
		return nil
	}
	if err := os.WriteFile(path, []byte(draw()), fileMode); err != nil {
		return fmt.Errorf("write the picture: %w", err)
	}
	return nil
}

// measureUntilSignal leaves no process and no temporary file, however the measurement ends.
func measureUntilSignal(o *options) (*results, error) {
	// Otherwise a closed output would end the program at once.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	ctx, release := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer release()
	children, err := newProcesses()
	if err != nil {
		return nil, err
	}
	defer children.close()
	return measure(ctx, o, children)
}
