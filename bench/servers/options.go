package main

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// parameters shape the load. Runs are comparable only if these are equal. Times are seconds.
type parameters struct {
	replicas, workers            int
	rate, latency, timeout       float64
	headroom, factor, added      float64
	pause, long, expiry          float64
	from, lasts, length, stretch float64
}

type options struct {
	parameters
	seed                    uint64
	seeds, parallel, port   int
	series                  bool
	scenarios, guards, read []string
	save, chart, timeline   string
}

func parseOptions() (*options, error) {
	o := &options{}
	o.parameters.declare(flag.CommandLine)
	flag.Uint64Var(&o.seed, "seed", 1, "the first seed of the load")
	flag.IntVar(&o.seeds, "seeds", 3, "run so many seeds, one after the other, and print their mean")
	flag.IntVar(&o.parallel, "parallel", 1, "scenarios side by side, besides the light ones")
	flag.IntVar(&o.port, "port", 22500, "the first of up to 540 ports on 127.0.0.1")
	flag.BoolVar(&o.series, "series", false, "also print good/wasted for each second")
	flag.StringVar(&o.save, "save", "", "write the figures of each run to this `file`")
	flag.StringVar(&o.chart, "chart", "", "draw the good requests into this SVG `file`")
	flag.StringVar(&o.timeline, "timeline", "", "draw the calls of each second of the first seed into this SVG `file`")
	flag.Func("read", "measure nothing, and merge these `files` of -save (commas, or repeat the flag)",
		func(paths string) error {
			o.read = append(o.read, strings.Split(paths, ",")...)
			return nil
		})
	var scenarioNames, guardNames []string
	for _, s := range scenarios(&o.parameters) {
		scenarioNames = append(scenarioNames, s.name)
	}
	for _, kind := range guardKinds {
		guardNames = append(guardNames, kind.name)
	}
	declareChoice(&o.scenarios, "scenarios", scenarioNames)
	declareChoice(&o.guards, "guards", guardNames)
	flag.Parse()

	if flag.NArg() > 0 {
		return nil, fmt.Errorf("%q is no flag; -help lists them", flag.Arg(0))
	}
	if o.seeds < 1 || o.parallel < 1 {
		return nil, errors.New("-seeds and -parallel must be at least 1")
	}
	if o.timeline != "" && len(o.read) > 0 {
		return nil, errors.New("-timeline needs a measurement, because the files of -read lack the seconds")
	}
	named := false
	flag.Visit(func(f *flag.Flag) { named = named || f.Name == "guards" })
	return o, errors.Join(o.parameters.validate(), o.keepInstalledGuards(named))
}

// keepInstalledGuards leaves out those whose program is missing. If the user has named one, it fails.
func (o *options) keepInstalledGuards(named bool) error {
	if len(o.read) > 0 {
		return nil
	}
	var installed []string
	for _, name := range o.guards {
		if err := guardNamed(name).checkInstalled(); err == nil {
			installed = append(installed, name)
		} else if named {
			return err
		}
	}
	o.guards = installed
	return nil
}

// declareChoice declares a flag that selects some of the known names. The default is all.
func declareChoice(chosen *[]string, flagName string, known []string) {
	*chosen = known
	usage := "only these `names`, separated by commas: " + strings.Join(known, ", ")
	flag.Func(flagName, usage, func(list string) error {
		*chosen = nil
		for name := range strings.SplitSeq(list, ",") {
			if !slices.Contains(known, name) {
				return fmt.Errorf("%q is unknown", name)
			}
			if !slices.Contains(*chosen, name) {
				*chosen = append(*chosen, name)
			}
		}
		return nil
	})
}

func (p *parameters) declare(flags *flag.FlagSet) {
	flags.IntVar(&p.replicas, "replicas", 10, "size of the fleet")
	flags.IntVar(&p.workers, "workers", 80, "threads of a job: in two processes in batch, and else two in each")
	flags.Float64Var(&p.rate, "rate", 40, "requests a second of the whole fleet")
	flags.Float64Var(&p.latency, "latency", 0.1, "mean seconds of a healthy call")
	flags.Float64Var(&p.timeout, "timeout", 1, "timeout of a call, in seconds")
	flags.Float64Var(&p.headroom, "headroom", 1.5, "healthy capacity or quota, as a multiple of the load")
	flags.Float64Var(&p.factor, "factor", 3, "by which the fault multiplies the load, or the time of a call")
	flags.Float64Var(&p.added, "added", 0.55, "added latency of a far dependency, as a share of the timeout")
	flags.Float64Var(&p.pause, "pause", 0.02, "seconds before each retry")
	flags.Float64Var(&p.long, "long", 6, "mean seconds of a long call; its timeout is five times that")
	flags.Float64Var(&p.expiry, "expiry", 3, "open period of gobreaker and of Envoy, in seconds")
	flags.Float64Var(&p.from, "from", 10, "second at which the fault starts")
	flags.Float64Var(&p.lasts, "lasts", 30, "seconds of the fault")
	flags.Float64Var(&p.length, "length", 48, "seconds of a scenario")
	flags.Float64Var(&p.stretch, "stretch", 4, "multiplies -from, -lasts and -length in the light scenarios")
}

func (p *parameters) validate() error {
	switch {
	case p.replicas < 1 || !(min(p.rate, p.latency, p.timeout, p.long, p.expiry) > 0):
		return errors.New("-replicas, -rate, -latency, -timeout, -long and -expiry must be above 0")
	case !(min(p.headroom, p.factor, p.stretch) > 0):
		return errors.New("-headroom, -factor and -stretch must be above 0")
	case p.workers < 0 || !(min(p.added, p.pause, p.from, p.lasts) >= 0):
		return errors.New("-workers, -added, -pause, -from and -lasts must not be negative")
	case !(p.from < p.length) || math.IsInf(p.length, 0):
		return errors.New("-length must be finite, and above -from")
	}
	return nil
}

// asFlags gives the flags that repeat these parameters.
func (p *parameters) asFlags() string {
	var copied parameters
	var flags flag.FlagSet
	copied.declare(&flags)
	copied = *p
	var words []string
	flags.VisitAll(func(f *flag.Flag) { words = append(words, "-"+f.Name, f.Value.String()) })
	return strings.Join(words, " ")
}

func duration(seconds float64) time.Duration {
	return time.Duration(seconds * float64(time.Second))
}
