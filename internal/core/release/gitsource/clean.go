package gitsource

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/warning"
)

// The bounds of the texts of a status, in characters. A commit's fit into the message of a deployment.
const (
	maxSubject = 120
	maxAuthor  = 60
	maxError   = 2000
	maxWarning = 600
	maxPlan    = 8000
	// MaxOutput is how much of the end of a deployment's output is kept.
	MaxOutput = 4000
)

const (
	// maxWarnings bounds the warnings of an attempt, and those of a plan.
	maxWarnings = 20
	// maxGrants bounds the missing grants of a plan.
	maxGrants = 50
	// MaxStatusBytes exceeds the size of any clean status in JSON.
	MaxStatusBytes = 512 << 10
)

// cleanWarnings bounds a list, and puts the most serious warnings first.
func cleanWarnings(messages []*skepv1.Warning) []*skepv1.Warning {
	list := warning.FromProto(messages)
	for i, w := range list {
		code := warning.Code(cleanLine(string(w.Code), 64))
		list[i] = warning.Warning{Code: code, Text: cleanText(w.Message(), maxWarning), Protected: w.Protected}
	}
	list = warning.Union(list)
	slices.SortStableFunc(list, func(a, b warning.Warning) int { return cmp.Compare(rank(a), rank(b)) })
	if kept := maxWarnings - 1; len(list) > maxWarnings {
		list = append(list[:kept], warning.Warning{Code: warning.Note, Text: fmt.Sprintf("%d more are in the log", len(list)-kept)})
	}
	return warning.ToProto(list)
}

// cleanGrants bounds a list, and drops the grants that a prompt could not show as they are.
func cleanGrants(list []*skepv1.StackGrant) []*skepv1.StackGrant {
	list = slices.DeleteFunc(list, func(g *skepv1.StackGrant) bool {
		text := g.GetStack() + g.GetKind() + g.GetName()
		return text != cleanLine(text, maxWarning)
	})
	return list[:min(len(list), maxGrants)]
}

func rank(w warning.Warning) int {
	switch {
	case w.NeedsConsent():
		return 0
	case w.Code == warning.FilesSkipped, w.Code == warning.SecondWriter:
		return 1
	case !w.IsNote():
		return 2
	}
	return 3
}

// CleanCommit bounds the texts of a commit, which may be nil, and removes what could control a terminal.
func CleanCommit(c *skepv1.GitCommit) {
	if c != nil {
		c.Id, c.Subject, c.Author = cleanLine(c.GetId(), 64), cleanLine(c.GetSubject(), maxSubject), cleanLine(c.GetAuthor(), maxAuthor)
	}
}

// Clean does the same for all texts of a status.
func Clean(s *skepv1.GitStatus) {
	for _, c := range []*skepv1.GitCommit{s.GetHead(), s.GetAttempted(), s.GetDeployed(), s.GetReplaced(), s.GetPlan().GetCommit()} {
		CleanCommit(c)
	}
	s.Error, s.Output, s.Content = cleanText(s.GetError(), maxError), cleanText(s.GetOutput(), MaxOutput), cleanLine(s.GetContent(), 64)
	s.FetchError, s.OfferedHostKey = cleanLine(HideUsers(s.GetFetchError()), maxError), cleanLine(s.GetOfferedHostKey(), maxError)
	s.Warnings, s.BlockedBy = cleanWarnings(s.GetWarnings()), cleanLine(s.GetBlockedBy(), maxSubject)
	s.SummaryId = cleanLine(s.GetSummaryId(), 64)
	if a := s.GetApply(); a != nil {
		a.SummaryId, a.Error = cleanLine(a.GetSummaryId(), 64), cleanText(a.GetError(), maxError)
	}
	if p := s.GetPlan(); p != nil {
		p.Text, p.Error, p.Warnings = cleanText(p.GetText(), maxPlan), cleanText(p.GetError(), maxError), cleanWarnings(p.GetWarnings())
		p.MissingGrants = cleanGrants(p.GetMissingGrants())
	}
}

func cleanLine(text string, limit int) string {
	return cleanText(strings.Join(strings.Fields(text), " "), limit)
}

func cleanText(text string, limit int) string {
	runes := []rune(strings.Map(func(r rune) rune {
		if r != '\n' && unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) {
			return ' '
		}
		return r
	}, text))
	if len(runes) > limit {
		runes = append(runes[:limit-1], '…')
	}
	return strings.TrimSpace(string(runes))
}
