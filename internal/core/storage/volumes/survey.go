package volumes

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Survey is what may need a user's attention in the volumes within a snapshot's scope. It reads each record once.
type Survey struct {
	Findings []Finding
	// Displaced are the results of List that have left a copy behind, or whose own is lost or on a node that is not
	// in the swarm.
	Displaced []*skepv1.SlotVolumes

	records *recordSet
}

// Question returns why the next task of a slot waits for a user to choose a copy, or nil.
func (v Survey) Question(slot Slot) *Question {
	service := Service(v.records.s, slot)
	return v.records.locate(service.GetSpec(), standIn(service, slot.GetSlot())).Question
}

// Reader returns a Reader that has the records of the survey.
func (v Survey) Reader() Reader { return Reader{v.records} }

// SurveyAll surveys all volumes, including those of removed services.
func SurveyAll(s *store.Snapshot) Survey {
	rs := open(s)
	if s.Scoped() {
		return rs.survey(s, rs.usedBy(s, rs.slots("")))
	}
	return rs.survey(s, rs.all())
}

// SurveyOf surveys the volumes that some services have used. The result may also name their other consumers.
func SurveyOf(s *store.Snapshot, services ...*api.Service) Survey {
	rs := open(s)
	var slots []*skepv1.Slot
	for _, service := range services {
		slots = append(slots, rs.slots(model.NameOf(service))...)
	}
	return rs.survey(s, rs.usedBy(s, slots))
}

// usedBy loads the records of those slots that are within the scope of s, and returns all loaded records by name.
func (rs *recordSet) usedBy(s *store.Snapshot, slots []*skepv1.Slot) []*record {
	for _, slot := range slots {
		if sees(s, slot) {
			rs.uses(slot)
		}
	}
	return rs.sorted()
}

func (rs *recordSet) survey(s *store.Snapshot, records []*record) Survey {
	var displaced []*skepv1.Slot
	for _, r := range records {
		for _, u := range r.GetUsers() {
			own := copyOn(r, u.GetNodeId())
			lacksNode := own != nil && s.Node(u.GetNodeId()) == nil
			if lacksNode || own.GetLost() || len(u.GetLeft()) > 0 {
				displaced = append(displaced, SlotOf(u))
			}
		}
	}
	return Survey{Findings: rs.findings(s, records), Displaced: rs.views(s, sortSlots(displaced)), records: rs}
}
