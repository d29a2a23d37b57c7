package usagelog

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/latency"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/usagehistory"
)

// An answer has at most so many replicas and routes, and standalone containers: those that were active last. One-off
// containers have a new name each.
const maxOfServices, maxStandalone = 2000, 200

// Answer returns the part of the history that q selects. What cannot be read is unknown.
func (l *Log) Answer(ctx context.Context, q *skepv1.UsageHistoryQuery) (*skepv1.UsageHistoryAnswer, error) {
	if q.GetStepMinutes() == 0 || q.GetSteps() > usagehistory.MaxSteps {
		return nil, model.Errorf(model.Invalid, "read the usage history: invalid period")
	}
	files, keys, current, err := l.snapshot()
	if err != nil {
		return nil, err
	}
	s := newSummary(q, usagehistory.Minute(time.Now()))
	for _, f := range slices.Backward(files) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if !s.overlaps(usagehistory.Minute(f.hour)) {
			continue
		}
		data, _ := f.read() // what was read before an error is valid
		var subjects []*totals
		for record := range decodeRecords(data, keys) {
			subjects = s.add(record, subjects)
		}
		s.add(current, nil) // after the newest file, which may have a part of the same minute
		current = nil
	}
	s.add(current, nil)
	return s.answer, nil
}

// snapshot returns the files with their current sizes, their keys, and the minute that is in none of them.
func (l *Log) snapshot() ([]storedFile, [][]byte, *skepv1.UsageMinute, error) {
	l.disk.Lock()
	defer l.disk.Unlock()
	files, err := storedFiles(l.dir)
	keys := l.currentKeys()
	l.mu.Lock()
	defer l.mu.Unlock()
	return files, keys, l.current.record(map[Subject]uint64{}), err
}

// summary collects records into the steps of a query.
type summary struct {
	query      *skepv1.UsageHistoryQuery
	start, end int64 // minutes on this node's clock
	subjects   map[Subject]*totals
	answer     *skepv1.UsageHistoryAnswer
	minute     int64 // of the record that is being added
	// ofServices and standalone count the subjects.
	ofServices, standalone int
}

// totals are the series of one subject. Each is nil until it has a row in the period.
type totals struct {
	subject *skepv1.UsageSubject
	usage   *skepv1.UsageSeries
	route   *skepv1.UsageHistoryAnswer_Route
	// cpuMinutes counts the minutes in each step's average.
	cpuMinutes []float32
	// minuteRequests is the sum of the rows of a minute so far. Those of one minute are read one after the other.
	minute         int64
	minuteRequests float64
}

func newSummary(q *skepv1.UsageHistoryQuery, now int64) *summary {
	start := q.GetStart()
	if skew := now - q.GetNow(); max(skew, -skew) > 1 { // a minute may have ended since the query was sent
		start += skew
	}
	return &summary{
		query: q, start: start, end: start + int64(q.GetSteps())*int64(q.GetStepMinutes()),
		subjects: map[Subject]*totals{}, answer: new(skepv1.UsageHistoryAnswer),
	}
}

// overlaps reports whether the period has a part of the hour that begins with a minute.
func (s *summary) overlaps(minute int64) bool { return minute+60 > s.start && minute < s.end }

// add adds a record. subjects are those of the earlier records of its file; add returns them with the new ones.
func (s *summary) add(record *skepv1.UsageMinute, subjects []*totals) []*totals {
	for _, subject := range record.GetSubjects() {
		subjects = append(subjects, s.totalsOf(subject))
	}
	if record.GetMinute() < s.start || record.GetMinute() >= s.end {
		return subjects
	}
	s.minute = record.GetMinute()
	step := int((record.GetMinute() - s.start) / int64(s.query.GetStepMinutes()))
	addRows := func(rows []uint64, columns int, add func(*totals, int, []uint64)) {
		for row := range slices.Chunk(rows, columns) {
			isSelected := len(row) == columns && row[0] < uint64(len(subjects)) && subjects[row[0]] != nil
			if isSelected {
				add(subjects[row[0]], step, row)
			}
		}
	}
	addRows(record.GetUsageRows(), usageColumns, s.addUsage)
	addRows(record.GetRouteRows(), routeLatencies+latency.Buckets, s.addRequests)
	return subjects
}

// totalsOf returns the totals of a subject, or nil if the query does not select it.
func (s *summary) totalsOf(subject *skepv1.UsageSubject) *totals {
	key := Subject{Service: subject.GetService(), Stack: subject.GetStack(), Name: subject.GetName()}
	if !selects(s.query, key) {
		return nil
	}
	if s.subjects[key] == nil && s.admit(key) {
		s.subjects[key] = &totals{subject: subject}
	}
	return s.subjects[key]
}

// admit counts a new subject, and reports whether the answer has room for it.
func (s *summary) admit(subject Subject) bool {
	switch {
	case subject.Service != "":
		s.ofServices++
		return s.ofServices <= maxOfServices
	case subject.Name != "":
		s.standalone++
		return s.standalone <= maxStandalone
	default:
		return true
	}
}

// selects reports whether a query may need a subject. The manager decides about those without a stack, such as routes.
func selects(q *skepv1.UsageHistoryQuery, s Subject) bool {
	switch {
	case s == Subject{}:
		return true
	case q.GetNodeOnly():
		return false
	case q.GetService() != "":
		return strings.EqualFold(q.GetService(), s.Service)
	default:
		return q.GetStack() == "" || s.Stack == "" || q.GetStack() == s.Stack
	}
}

func (s *summary) addUsage(t *totals, step int, row []uint64) {
	if t.usage == nil {
		t.usage = usagehistory.NewUsage(s.query.GetSteps())
		t.cpuMinutes = make([]float32, s.query.GetSteps())
		s.answer.Usage = append(s.answer.Usage, &skepv1.UsageHistoryAnswer_Usage{Subject: t.subject, Series: t.usage})
	}
	raise := func(series []float32, stored uint64, unit float32) {
		if stored > 0 {
			series[step] = max(series[step], float32(stored-1)*unit)
		}
	}
	const milli = 0.001
	raise(t.usage.GetPeakCpus(), row[usagePeakCPU], milli)
	raise(t.usage.GetPeakMemoryBytes(), row[usagePeakMemory], PageSize)
	raise(t.usage.GetPeakNetworkBytesPerSecond(), row[usagePeakNetwork], 1)
	t.usage.Starts[step] += uint32(row[usageStarts])
	t.usage.MemoryKills[step] += uint32(row[usageMemoryKills])
	if row[usageAverageCPU] > 0 {
		sum := t.usage.GetAverageCpus()[step]*t.cpuMinutes[step] + float32(row[usageAverageCPU]-1)*milli
		t.cpuMinutes[step]++
		t.usage.AverageCpus[step] = sum / t.cpuMinutes[step]
	}
}

func (s *summary) addRequests(t *totals, step int, row []uint64) {
	if t.route == nil {
		steps := s.query.GetSteps()
		t.route = &skepv1.UsageHistoryAnswer_Route{
			Subject: t.subject, Series: usagehistory.NewRoute(steps), Latencies: make([]uint64, steps*latency.Buckets),
		}
		s.answer.Routes = append(s.answer.Routes, t.route)
	}
	latencies := (*latency.Histogram)(row[routeLatencies:])
	(*latency.Histogram)(t.route.GetLatencies()[step*latency.Buckets:]).Add(latencies)
	series, count := t.route.GetSeries(), float64(latencies.Total())
	series.Requests[step] += count
	series.Errors[step] += float64(row[routeErrors])
	if t.minute != s.minute {
		t.minute, t.minuteRequests = s.minute, 0
	}
	t.minuteRequests += count
	series.PeakRequestsPerMinute[step] = max(series.GetPeakRequestsPerMinute()[step], t.minuteRequests)
	series.SlowestSeconds[step] = max(series.GetSlowestSeconds()[step], float32(row[routeSlowestMicroseconds])/1e6)
}
