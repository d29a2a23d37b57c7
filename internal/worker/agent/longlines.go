package agent

import "github.com/skep-dev/skep/internal/worker/runtime"

// longestLine is the size at which an incomplete log line is emitted anyway.
const longestLine = 1 << 20

// lineJoiner joins the entries in which the engine stores a long line. A joined line has the time and place of its last
// entry.
type lineJoiner struct {
	open [2]runtime.LogLine // of standard output and standard error; without Data if no line is open
}

// add takes the next entry of a log, and calls each if it completes a line.
func (j *lineJoiner) add(l runtime.LogLine, each func(runtime.LogLine) error) error {
	open := &j.open[0]
	if l.Stderr {
		open = &j.open[1]
	}
	if !l.Partial && open.Data == nil {
		return each(l)
	}
	l.Data = append(open.Data, l.Data...)
	if l.Partial && len(l.Data) < longestLine {
		*open = l
		return nil
	}
	*open = runtime.LogLine{}
	return each(l)
}

// flush passes on the lines that are still open at the end of a log.
func (j *lineJoiner) flush(each func(runtime.LogLine) error) error {
	for _, l := range j.open {
		if l.Data == nil {
			continue
		}
		if err := each(l); err != nil {
			return err
		}
	}
	return nil
}
