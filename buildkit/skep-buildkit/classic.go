package main

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/distribution/reference"
	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
)

// classic reports a build in the format of Docker's legacy builder, because libraries and scripts parse
// it. Stages may be built concurrently, so steps can appear in a different order than in the Dockerfile.
type classic struct {
	out   *stream
	names []string
	steps []step
	// known are the steps of BuildKit's vertexes, by digest; -1 for a vertex that is no step.
	known         map[string]int
	cacheReported map[string]bool // vertexes already reported as cached
}

// step is one instruction of a Dockerfile.
type step struct {
	text  string
	stage string
	// index counts the instructions of a stage that change files, as BuildKit does; 0 for others.
	index   int
	printed bool
}

func newClassic(out *stream, dockerfile string, o *options) *classic {
	return &classic{
		out: out, names: o.names, steps: parseSteps(dockerfile, o.frontend["target"]), known: map[string]int{}, cacheReported: map[string]bool{},
	}
}

// parseSteps lists the instructions of a Dockerfile, up to the end of the stage target. If it cannot be read,
// there are none: BuildKit reports the error.
func parseSteps(dockerfile, target string) []step {
	tree, err := parser.Parse(strings.NewReader(dockerfile))
	if err != nil {
		return nil
	}
	var steps []step
	stages := map[string]bool{}
	stage, count, index, last := "", 0, 0, false
	for _, n := range tree.AST.Children {
		s := step{text: n.Original}
		switch strings.ToLower(n.Value) {
		case "from":
			if last {
				return steps
			}
			var words []string
			for w := n.Next; w != nil; w = w.Next {
				words = append(words, w.Value)
			}
			stage, index = "stage-"+strconv.Itoa(count), 0
			if len(words) == 3 {
				stage = strings.ToLower(words[2])
			}
			if len(words) > 0 && words[0] != "scratch" && !stages[strings.ToLower(words[0])] {
				index = 1
				s.index = index
			}
			last = target != "" && (strings.EqualFold(target, stage) || target == strconv.Itoa(count))
			stages[stage] = true
			count++
		case "add", "copy", "run", "workdir":
			index++
			s.index = index
		}
		s.stage = stage
		steps = append(steps, s)
	}
	return steps
}

// numbered matches BuildKit's names for steps: "[builder 2/5] RUN make", without the stage if there is one only.
var numbered = regexp.MustCompile(`^\[(?:(\S+) +)?(\d+)/\d+\] `)

// find returns the step that a vertex stands for, -1 if none.
func (c *classic) find(name string) int {
	m := numbered.FindStringSubmatch(name)
	if m == nil {
		return -1
	}
	for i, s := range c.steps {
		if strconv.Itoa(s.index) == m[2] && (m[1] == "" || s.stage == strings.ToLower(m[1])) {
			return i
		}
	}
	return -1
}

func (c *classic) printf(format string, args ...any) {
	if !c.out.quiet {
		c.out.send(line{Stream: fmt.Sprintf(format, args...)})
	}
}

// first returns the first step that is part of a stage.
func (c *classic) first() int {
	return max(0, slices.IndexFunc(c.steps, func(s step) bool { return s.stage != "" }))
}

// begin prints a step, and before it those of its stage that change no files, which BuildKit does not report.
func (c *classic) begin(at int) {
	for i := range c.steps[:at+1] {
		s := &c.steps[i]
		if !s.printed && (s.stage == c.steps[at].stage || s.stage == "") {
			s.printed = true
			c.printf("Step %d/%d : %s", i+1, len(c.steps), s.text)
			c.printf("\n")
		}
	}
}

func (c *classic) progress(changes *controlapi.StatusResponse) {
	for _, v := range changes.GetVertexes() {
		at, ok := c.known[v.GetDigest()]
		if !ok {
			at = c.find(v.GetName())
			c.known[v.GetDigest()] = at
		}
		if at < 0 || v.GetStarted() == nil && !v.GetCached() {
			continue
		}
		c.begin(at)
		if v.GetCached() && !c.cacheReported[v.GetDigest()] && !strings.HasPrefix(strings.ToUpper(c.steps[at].text), "FROM") {
			c.cacheReported[v.GetDigest()] = true
			c.printf(" ---> Using cache\n")
		}
	}
	for _, s := range changes.GetStatuses() {
		layer, isLayer := strings.CutPrefix(s.GetID(), "sha256:")
		if !isLayer || s.GetTotal() == 0 || len(layer) < 12 || c.out.quiet {
			continue
		}
		l := line{ID: layer[:12], Status: "Downloading", Progress: &progress{Current: s.GetCurrent(), Total: s.GetTotal()}}
		if s.GetCompleted() != nil {
			l.Status, l.Progress = "Download complete", &progress{}
		}
		c.out.send(l)
	}
	for _, l := range changes.GetLogs() {
		c.printf("%s", l.GetMsg())
	}
	for _, w := range changes.GetWarnings() {
		c.printf(" ---> [Warning] %s\n", w.GetShort())
	}
}

func (c *classic) end(imageID string) {
	if len(c.steps) > 0 {
		for i := range c.steps { // stages that the result does not need were not built
			if c.steps[i].stage == c.steps[len(c.steps)-1].stage {
				c.begin(i)
			}
		}
	}
	if imageID == "" {
		return
	}
	if c.out.quiet {
		c.out.send(line{Stream: imageID + "\n"})
		return
	}
	c.out.send(line{Aux: map[string]string{"ID": imageID}})
	c.printf("Successfully built %.12s\n", strings.TrimPrefix(imageID, "sha256:"))
	for _, name := range c.names {
		if named, err := parseName(name); err == nil {
			c.printf("Successfully tagged %s\n", reference.FamiliarString(named))
		}
	}
}

func (c *classic) failure(err error) (string, int) {
	text := plainError(err)
	if len(c.steps) > 0 && !strings.Contains(text, "parse error") {
		c.begin(c.first()) // an error before any step belongs to the first one, as where the base image is not found
	}
	if m := failedStep.FindStringSubmatch(text); m != nil {
		command, quoted := strconv.Unquote(m[1])
		if quoted != nil {
			command = m[1]
		}
		cause := ""
		if strings.HasSuffix(text, outOfMemory) {
			cause = outOfMemory
		}
		return fmt.Sprintf("The command '%s' returned a non-zero code: %s%s", command, m[2], cause), exitCode(err)
	}
	return text, 1
}
