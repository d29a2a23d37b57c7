package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

const (
	// everydayRounds is how often each engine runs an operation, after a round that warms up and checks the output.
	everydayRounds = 6
	// cleanupTime is the pause before a command, in which the previous engine finishes what it does after its response.
	cleanupTime  = 50 * time.Millisecond
	logLines     = 500_000
	serviceLines = 100_000
	streamBytes  = 200_000_000
	// logFormat is the line that containers print, with its number.
	logFormat = `10.0.0.7 - - "GET /api/items/%06d HTTP/1.1" 200 1532 "curl/8.14.1"`
	// floorName stands for an operation's floor among the engines.
	floorName = "floor"
)

// An operation is a command of the docker client. In args, ROUND stands for the number of the round.
type operation struct {
	name string
	args []string
	// stdin is the file that the client reads; may be empty.
	stdin string
	// output is the least that the client must print, in bytes.
	output int
	// setUp runs once on each engine before the first round; may be nil.
	setUp func(ctx context.Context, e *engine) error
	// renew makes the input differ from that of earlier rounds; may be nil. Removing images between the rounds would
	// measure how ext4 skips recently deleted inodes.
	renew func(round int) error
	// short operations write little to the disk. They run four times as often, without a sync before each run.
	short bool
	// floor is what no engine can avoid; may be nil.
	floor *floor
}

// operations returns the everyday operations.
func (l *everydayLab) operations() []operation {
	idle := func(name string) func(context.Context, *engine) error {
		return func(ctx context.Context, e *engine) error {
			return l.docker(ctx, e.dir, "run", "-d", "--name", name, testimage.V1).run()
		}
	}
	lineSize := len(fmt.Sprintf(logFormat, 0)) + 1
	build := []string{"build", "-q", "-t", "built", l.context}
	return []operation{
		{
			name: "import", args: []string{"import", "-", "imported:ROUND"}, stdin: l.tree, renew: l.renewTree,
			floor: l.untar("tar alone", l.tree),
		},
		{
			name: "load", args: []string{"load"}, stdin: l.archive, renew: l.renewArchive,
			floor: l.untar("tar alone, without decompression and digests", l.tree),
		},
		{
			name: "pull", args: []string{"pull", pulledImage + ":ROUND"}, renew: l.publish,
			floor: l.untar("tar alone, without decompression and digests", l.tree),
		},
		{
			name: "save", args: []string{"save", pulledImage + ":saved"}, output: len(l.packed), floor: l.clientAlone(),
			setUp: func(ctx context.Context, e *engine) error {
				return l.docker(ctx, e.dir, "pull", pulledImage+":saved").run()
			},
		},
		{
			name: "logs", args: []string{"logs", "printer"}, output: logLines * lineSize, floor: l.clientAlone(),
			setUp: func(ctx context.Context, e *engine) error {
				run := slices.Concat([]string{"run", "-d", "--name", "printer"}, printer(logLines))
				return errors.Join(l.docker(ctx, e.dir, run...).run(), l.docker(ctx, e.dir, "wait", "printer").run())
			},
		},
		{
			name: "service logs", args: []string{"service", "logs", "job"}, output: serviceLines * lineSize, floor: l.clientAlone(),
			setUp: func(ctx context.Context, e *engine) error {
				create := []string{"service", "create", "-q", "--name", "job", "--mode", "replicated-job", "--no-resolve-image"}
				return l.docker(ctx, e.dir, slices.Concat(create, printer(serviceLines))...).run()
			},
		},
		{
			name: "200 MB through exec", args: []string{"exec", "-i", "pipe", "cat"}, stdin: l.stream, output: streamBytes,
			setUp: idle("pipe"), floor: l.clientAlone(),
		},
		{name: "exec true", args: []string{"exec", "idle", "true"}, short: true, setUp: idle("idle"), floor: l.clientAlone()},
		{
			name: "cp", args: []string{"cp", "-", "target:/tmp/ROUND"}, stdin: l.tree, floor: l.untar("tar alone", l.tree),
			setUp: func(ctx context.Context, e *engine) error {
				mkdir := []string{"exec", "target", "busybox", "mkdir"}
				for round := range everydayRounds + 1 {
					mkdir = append(mkdir, fmt.Sprint("/tmp/", round))
				}
				return errors.Join(idle("target")(ctx, e), l.docker(ctx, e.dir, mkdir...).run())
			},
		},
		{name: "run --rm true", args: []string{"run", "--rm", "--entrypoint", "true", testimage.V1}, short: true},
		{name: "cached build", args: build, short: true, floor: l.buildxAlone()},
		{name: "uncached build", args: append(slices.Clone(build), "--no-cache"), floor: l.buildxAlone()},
	}
}

// printer returns the end of a command that creates a container which prints so many lines and exits. Its log is
// not rotated, which Skep would do by default.
func printer(lines int) []string {
	program := fmt.Sprintf(`BEGIN { for (i = 0; i < %d; i++) printf %q, i }`, lines, logFormat+"\n")
	return []string{"--log-opt", "max-size=1g", "--entrypoint", "busybox", testimage.V1, "awk", program}
}

// everyday measures commands of the docker client on Skep and Docker Engine, alternately.
func (b *bench) everyday(ctx context.Context) (err error) {
	lab, err := b.newEverydayLab(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lab.close()) }()
	return b.sideBySide(ctx, func(engines []*engine) error {
		for _, e := range engines {
			if err := lab.add(ctx, e); err != nil {
				return fmt.Errorf("%s: %w", e.name, err)
			}
		}
		var failed []error // the other operations' figures are still useful
		for _, op := range lab.operations() {
			if b.operations != "" && !slices.Contains(strings.Split(b.operations, ","), op.name) {
				continue
			}
			begin := time.Now()
			times, err := lab.measure(ctx, op)
			fmt.Fprintf(os.Stderr, "   %s took %.0f s\n", op.name, time.Since(begin).Seconds())
			if err != nil {
				failed = append(failed, fmt.Errorf("%s: %w", op.name, err))
				continue
			}
			b.addOperation(op, times)
		}
		return errors.Join(failed...)
	}, skepInMemory)
}

// measure returns the milliseconds that each round took, by engine.
func (l *everydayLab) measure(ctx context.Context, op operation) (map[string][]float64, error) {
	for _, e := range l.enginesOf(op) {
		if op.setUp == nil {
			break
		}
		if err := op.setUp(ctx, e); err != nil {
			return nil, fmt.Errorf("%s: %w", e.name, err)
		}
	}
	rounds := everydayRounds
	if op.short {
		rounds *= 4
	}
	times := map[string][]float64{}
	for round := range rounds + 1 {
		if op.renew != nil {
			if round == 0 { // the input is new each time, so nothing would get warm
				continue
			}
			if err := op.renew(round); err != nil {
				return nil, err
			}
		}
		commands := l.commands(ctx, op, round)
		first := round % len(commands) // the place in a round affects the time, so each gets each place
		for _, c := range slices.Concat(commands[first:], commands[:first]) {
			if round > 0 && !op.short {
				syscall.Sync() // or this run would wait for the files of the one before
			}
			time.Sleep(cleanupTime)
			took, err := c.time(op, round == 0)
			if err != nil {
				return nil, fmt.Errorf("%s, round %d: %w", c.name, round, err)
			}
			if round > 0 {
				times[c.name] = append(times[c.name], 1000*took.Seconds())
			}
		}
	}
	return times, nil
}

// enginesOf returns the engines that run an operation. Only builds are also measured without the cost of flushes.
func (l *everydayLab) enginesOf(op operation) []*engine {
	return slices.DeleteFunc(slices.Clone(l.engines), func(e *engine) bool { return e.name == skepInMemory && !isBuild(op.name) })
}

// commands returns the commands of one round: one for each engine, and the floor's.
func (l *everydayLab) commands(ctx context.Context, op operation, round int) []command {
	args := slices.Clone(op.args)
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], "ROUND", fmt.Sprint(round))
	}
	var all []command
	for _, e := range l.enginesOf(op) {
		all = append(all, command{e.name, l.docker(ctx, e.dir, args...).Cmd})
	}
	if op.floor != nil {
		all = append(all, command{floorName, op.floor.command(ctx, args)})
	}
	return all
}

// isBuild reports whether an operation or a row is about a build, for which both engines run BuildKit.
func isBuild(name string) bool { return strings.HasSuffix(name, " build") }

func (b *bench) addOperation(op operation, times map[string][]float64) {
	wanted := ">= 2"
	if isBuild(op.name) {
		wanted = ""
	}
	b.compare("everyday, "+op.name, wanted, "ms", times, lessIsBetter)
	if own := times[skepInMemory]; own != nil {
		b.add(row{op.name + ", data root in memory", ratio(times[dockerEngine], own), "x", spread(own) + " ms", ""})
	}
	if op.floor != nil && times[dockerEngine] != nil {
		b.add(row{
			"floor, " + op.name, ratio(times[dockerEngine], times[floorName]), "x",
			fmt.Sprintf("Docker's time over the %s ms of %s", number(quantile(times[floorName], 0.5)), op.floor.name), "",
		})
	}
}

// command is a program to run for an engine or a floor.
type command struct {
	name string
	*exec.Cmd
}

// docker returns a command of the docker client for the engine whose socket is in dir.
func (l *everydayLab) docker(ctx context.Context, dir string, args ...string) command {
	cmd := exec.CommandContext(ctx, "docker", args...)
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "DOCKER_HOST=unix://" + filepath.Join(dir, "s.sock"), "DOCKER_CONFIG=" + filepath.Join(dir, "client"),
	}
	return command{Cmd: cmd}
}

func (c command) run() error {
	var stderr bytes.Buffer
	c.Stderr = &stderr
	if err := c.Run(); err != nil {
		return fmt.Errorf("%s: %w: %s", c.Args, err, &stderr)
	}
	return nil
}

// time runs the command with the input of op. Its output goes to /dev/null, unless it is checked.
func (c command) time(op operation, check bool) (time.Duration, error) {
	if op.stdin != "" {
		f, err := os.Open(op.stdin)
		if err != nil {
			return 0, err
		}
		defer f.Close()
		c.Stdin = f
	}
	var printed byteCount
	if check {
		c.Stdout = &printed
	}
	begin := time.Now()
	if err := c.run(); err != nil {
		return 0, err
	}
	if check && int(printed) < op.output {
		return 0, fmt.Errorf("%s printed %d bytes, want at least %d", c.Args, printed, op.output)
	}
	return time.Since(begin), nil
}

// byteCount counts what is written to it.
type byteCount int

func (n *byteCount) Write(b []byte) (int, error) {
	*n += byteCount(len(b))
	return len(b), nil
}
