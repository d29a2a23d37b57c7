package deployments

import (
	"crypto/sha256"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
	"github.com/skep-dev/skep/internal/core/store"
)

// maxRecordBytes is the size up to which a record is filled. An entry of the raft log holds three times as much.
const maxRecordBytes = 512 << 10

// parts declares the definitions of the services of running deployments, by STACK/ID/NUMBER. They are apart from the
// record of their deployment, which changes with each step.
func parts() store.Collection[*skepv1.DeploymentPart] {
	return store.Collection[*skepv1.DeploymentPart]{Kind: model.DeploymentPartKind, Description: "services that a deployment is to write"}
}

func partKey(d *skepv1.Deployment, number int) string {
	return d.GetStack() + "/" + d.GetId() + "/" + strconv.Itoa(number)
}

// Split divides definitions into parts of which each fits into a transaction. There is at least one.
func Split(definitions []*skepv1.ServiceDefinition) []*skepv1.DeploymentPart {
	last, size := new(skepv1.DeploymentPart), 0
	list := []*skepv1.DeploymentPart{last}
	for _, definition := range definitions {
		if size > 0 && size+proto.Size(definition) > maxRecordBytes {
			last, size = new(skepv1.DeploymentPart), 0
			list = append(list, last)
		}
		last.Definitions = append(last.Definitions, definition)
		size += proto.Size(definition)
	}
	return list
}

// PutPart stores a part of a deployment. Numbers begin at zero.
func PutPart(tx *store.Tx, random io.Reader, d *skepv1.Deployment, number int, part *skepv1.DeploymentPart) error {
	return parts().Put(tx, random, partKey(d, number), part)
}

// Definitions returns the services that a running deployment is to write, in the order of its record.
func Definitions(s *store.Snapshot, d *skepv1.Deployment) (list []*skepv1.ServiceDefinition) {
	for number := range int(d.GetParts()) {
		list = append(list, parts().Get(s, partKey(d, number)).GetDefinitions()...)
	}
	return list
}

// RemoveParts deletes the parts of a deployment that are stored.
func RemoveParts(tx *store.Tx, d *skepv1.Deployment) error {
	for number := range int(d.GetParts()) {
		r := parts().Resource(tx.Snapshot(), partKey(d, number))
		if r == nil {
			continue
		}
		if err := tx.Remove(model.Resources, r.GetId()); err != nil {
			return err
		}
	}
	return nil
}

// expiredParts returns the IDs of the parts whose deployment has not begun within an age, as after a change of leader.
func expiredParts(s *store.Snapshot, now time.Time, age time.Duration) (ids []string) {
	for r := range s.Below(model.DeploymentPartKind) {
		stack, rest, _ := strings.Cut(strings.TrimPrefix(model.NameOf(r), model.DeploymentPartKind+"/"), "/")
		id, _, _ := strings.Cut(rest, "/")
		isOld := r.GetKind() == model.DeploymentPartKind && now.Sub(r.GetMeta().GetUpdatedAt().AsTime()) > age
		if isOld && Records().Get(s, stack).GetId() != id {
			ids = append(ids, r.GetId())
		}
	}
	return ids
}

// SpecDigest identifies the spec of a service for ServiceDefinition.replaces. It is "" for nil. It omits the defaults,
// which a deployment refreshes before it skips a service.
func SpecDigest(service *api.Service) string {
	if service == nil {
		return ""
	}
	spec := releasedefaults.WithLabel(history.Bare(service.GetSpec()), "")
	data, _ := proto.MarshalOptions{Deterministic: true}.Marshal(spec) // it has been stored
	return fmt.Sprintf("%x", sha256.Sum256(data))
}
