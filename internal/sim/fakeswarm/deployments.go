package fakeswarm

import (
	"encoding/json"
	"net/http"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
)

// serveSubmission writes the services of a deployment in the order of the request. It neither waits nor prunes.
func (f *Swarm) serveSubmission(w http.ResponseWriter, r *http.Request) {
	f.Submitted = skepclient.DeploymentRequest{}
	_ = json.NewDecoder(r.Body).Decode(&f.Submitted) // the client has encoded it
	f.deployment = &skepv1.Deployment{Id: "deployment", Ended: timestamppb.Now()}
	for _, wanted := range f.Submitted.Services {
		name, verb := wanted.Spec.Name, "updated"
		s := f.Find(name)
		if s == nil {
			s, verb = &swarm.Service{ID: "id-" + name}, "created"
		}
		f.store(s, wanted.Spec)
		message := &skepv1.DeploymentMessage{Kind: skepv1.DeploymentMessage_KIND_CHANGE, Text: verb + " service " + name}
		f.deployment.Messages = append(f.deployment.Messages, message)
		f.deployment.Services = append(f.deployment.Services, &skepv1.DeploymentService{Name: name, ServiceId: s.ID, RolloutId: 1})
	}
	_, _ = w.Write([]byte(`{"id":"deployment","summary_id":"summary"}`))
}

// serveVerdict answers that the last deployment has succeeded.
func (f *Swarm) serveVerdict(w http.ResponseWriter) {
	summary := &skepv1.DeploymentSummary{State: skepv1.DeploymentSummary_DEPLOYED}
	data, _ := protojson.Marshal(&skepv1.GetDeploymentResponse{Deployment: f.deployment, Summary: summary})
	_, _ = w.Write(append(data, '\n'))
}
