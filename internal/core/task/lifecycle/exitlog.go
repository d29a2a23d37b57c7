package lifecycle

import (
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
)

// This file selects the log lines that the error of a failed task quotes.

const (
	// ExitLines is the number of last log lines in which the cause of a failure is looked for.
	ExitLines = 60
	// quotedLines is the number of lines that are quoted.
	quotedLines = 3
	// finalPeriod is how much older than the last line the cause may be. An earlier error was probably handled.
	finalPeriod = 5 * time.Second
)

// errorLine matches a line that states an error, as those of common languages and servers do.
var errorLine = regexp.MustCompile(`^(Caused by: )?[\w.]*(Error|Exception|errors\.\w+)( \[\w+\])?: ` +
	`|\b(ERROR|FATAL|PANIC): |^(panic|fatal|error|Error): |\[emerg\] `)

// FinalLines returns those of the last lines of a log that may explain its end. times has the time of each line.
func FinalLines(lines []string, times []time.Time) []string {
	first := max(0, len(lines)-quotedLines)
	for first > 0 && times[len(times)-1].Sub(times[first-1]) <= finalPeriod {
		first--
	}
	return lines[first:]
}

// quoteLog quotes the last lines of a log that have words. A program often ends with the consequences of an error, so the
// first line that states one takes the place of the first of those.
func quoteLog(log, secrets []string) string {
	var lines []string
	for _, line := range log {
		if text := oneLine(line, secrets); strings.ContainsFunc(text, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }) {
			lines = append(lines, text)
		}
	}
	last := max(0, len(lines)-quotedLines)
	cause := slices.IndexFunc(lines, errorLine.MatchString)
	if cause < 0 {
		return Quote(strings.Join(lines[last:], "\n"), nil)
	}
	text := strings.Join(lines[min(cause, last):], " | ")
	if cause < last {
		text = lines[cause] + " | ... | " + strings.Join(lines[last+1:], " | ")
	} else if len(text) > maxQuoted {
		text = strings.Join(lines[cause:], " | ")
	}
	return QuoteStart(text, nil)
}
