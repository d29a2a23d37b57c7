package volumeops

import (
	"io"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// RemoveNode removes a node, orphans its tasks, and releases the slots that do not wait for their data there.
func RemoveNode(tx *store.Tx, random io.Reader, nodeID string) error {
	if err := orphanTasks(tx, nodeID); err != nil {
		return err
	}
	if err := volumes.ReleaseNode(tx, random, nodeID); err != nil {
		return err
	}
	return tx.Remove(model.Nodes, nodeID)
}

func orphanTasks(tx *store.Tx, nodeID string) error {
	var tasks []*api.Task
	for t := range tx.Snapshot().TasksByNode(nodeID) {
		if t.GetStatus().GetState() < api.TaskState_COMPLETE {
			tasks = append(tasks, t)
		}
	}
	for _, t := range tasks {
		c := model.Clone(t)
		c.Status = &api.TaskStatus{
			Timestamp: timestamppb.New(tx.Now()), AppliedAt: timestamppb.New(tx.Now()),
			State: api.TaskState_ORPHANED, Message: "Task belonged to a node that has been deleted",
			RuntimeStatus: t.GetStatus().GetRuntimeStatus(), PortStatus: t.GetStatus().GetPortStatus(),
		}
		if err := tx.Update(c); err != nil {
			return err
		}
	}
	return nil
}
