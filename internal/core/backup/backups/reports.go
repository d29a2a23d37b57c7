package backups

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
)

// This file reads what nodes report about places.

// maxMounts bounds the file systems that a report names.
const maxMounts = 8

// tooLarge is why a place is not covered that exceeds the limit of that release.
const tooLarge = "it has more than 50 GiB, which Skep 1.2 left out"

// Notable returns those of a node's reports that leave out a place of a slot, in whole or in part, in a bounded form.
func Notable(slot Slot, reports []*skepv1.PlaceReport) (list []*skepv1.PlaceReport) {
	for _, name := range slot.Names() {
		i := slices.IndexFunc(reports, func(r *skepv1.PlaceReport) bool { return r.GetName() == name })
		if i < 0 || reports[i].GetOmission() == skepv1.PlaceReport_NONE && len(reports[i].GetMounts()) == 0 {
			continue
		}
		report := &skepv1.PlaceReport{Name: name, Omission: reports[i].GetOmission()}
		for _, point := range reports[i].GetMounts()[:min(len(reports[i].GetMounts()), maxMounts)] {
			report.Mounts = append(report.Mounts, strings.ToValidUTF8(point[:min(len(point), maxEntry)], ""))
		}
		list = append(list, report)
	}
	return list
}

// Lost describes a place that the last good backup has, and that its node can no longer store; "" if there is none.
func (s Slot) Lost(reports []*skepv1.PlaceReport) string {
	for _, report := range reports {
		if report.GetOmission() != skepv1.PlaceReport_NONE && Contains(s.Status.GetGood(), report.GetName()) {
			p := &skepv1.Place{Name: report.GetName(), Hostname: s.Record.GetCurrent().GetHostname(), Coverage: skepv1.Place_COVERED}
			if ApplyReport(p, report); p.GetReason() != "" {
				return "it lacks " + report.GetName() + ", because " + p.GetReason() + ": " + p.GetRemedy()
			}
		}
	}
	return ""
}

// ApplyReport uncovers a place that its node cannot store. A place that turns out to keep no data loses its Service.
func ApplyReport(p *skepv1.Place, report *skepv1.PlaceReport) {
	if report.GetName() != p.GetName() {
		return
	}
	p.Mounts = report.GetMounts()
	u, choice := use{Place: p}, includeAdvice(p)+" or to "+ExcludeLabel
	switch report.GetOmission() {
	case skepv1.PlaceReport_NONE:
	case skepv1.PlaceReport_TOO_LARGE:
		u.uncover(tooLarge, choice)
	case skepv1.PlaceReport_NETWORK:
		u.uncover("it is on a network file system", choice)
	case skepv1.PlaceReport_MISSING:
		u.uncover("it is missing on node "+p.GetHostname(), "restore or create it")
	case skepv1.PlaceReport_LINK:
		u.uncover("its path has a link that a task may have made", "mount the link's target")
	case skepv1.PlaceReport_NO_DATA:
		p.Service = ""
	}
}
