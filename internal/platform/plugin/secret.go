package plugin

import (
	"context"
	"log/slog"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
)

// CheckSecretDriver returns an error if the plugin is missing or is not a secret driver.
func (f Finder) CheckSecretDriver(ctx context.Context, name string) error {
	_, err := f.Lookup(ctx, name, SecretProvider)
	return err
}

// secretRequest describes to a driver the task that needs a secret.
type secretRequest struct {
	SecretName          string            `json:",omitempty"`
	SecretLabels        map[string]string `json:",omitempty"`
	ServiceHostname     string            `json:",omitempty"`
	ServiceID           string            `json:",omitempty"`
	ServiceName         string            `json:",omitempty"`
	ServiceLabels       map[string]string `json:",omitempty"`
	TaskID              string            `json:",omitempty"`
	TaskName            string            `json:",omitempty"`
	TaskImage           string            `json:",omitempty"`
	NodeID              string            `json:",omitempty"`
	ServiceEndpointSpec *endpointSpec     `json:",omitempty"`
}

type endpointSpec struct {
	Mode  int32          `json:",omitempty"`
	Ports []endpointPort `json:",omitempty"`
}

type endpointPort struct {
	Name          string `json:",omitempty"`
	Protocol      int32  `json:",omitempty"`
	PublishedPort uint32 `json:",omitempty"`
	TargetPort    uint32 `json:",omitempty"`
	PublishMode   int32  `json:",omitempty"`
}

// value is a driver's response. It is redacted in logs.
type value struct {
	Value      []byte
	DoNotReuse bool
}

// LogValue hides the value.
func (value) LogValue() slog.Value { return slog.StringValue("[redacted]") }

// Secret fetches a task's value of a secret from the secret's driver. reuse reports whether other tasks on the same
// node may share the value.
func (f Finder) Secret(ctx context.Context, secret *api.Secret, task *api.Task) (data []byte, reuse bool, err error) {
	container := task.GetSpec().GetContainer()
	req := secretRequest{
		SecretName: secret.GetSpec().GetAnnotations().GetName(), SecretLabels: secret.GetSpec().GetAnnotations().GetLabels(),
		ServiceHostname: container.GetHostname(), ServiceID: task.GetServiceId(),
		ServiceName: task.GetServiceAnnotations().GetName(), ServiceLabels: task.GetServiceAnnotations().GetLabels(),
		TaskID: task.GetId(), TaskName: model.TaskName(task), TaskImage: container.GetImage(), NodeID: task.GetNodeId(),
	}
	if e := task.GetEndpoint().GetSpec(); e != nil {
		req.ServiceEndpointSpec = &endpointSpec{Mode: int32(e.GetMode())}
		for _, p := range e.GetPorts() {
			req.ServiceEndpointSpec.Ports = append(req.ServiceEndpointSpec.Ports, endpointPort{
				Name: p.GetName(), Protocol: int32(p.GetProtocol()), PublishedPort: p.GetPublishedPort(),
				TargetPort: p.GetTargetPort(), PublishMode: int32(p.GetPublishMode()),
			})
		}
	}
	var answer value
	driver := secret.GetSpec().GetDriver().GetName()
	p, err := f.Find(driver)
	if err == nil {
		err = p.Call(ctx, shortTimeout, "SecretProvider.GetSecret", req, &answer)
	}
	if err != nil {
		return nil, false, err
	}
	if n := len(answer.Value); n == 0 || n > secretspec.MaxSecret {
		return nil, false, model.Errorf(model.Invalid, "secret driver %s returned %d bytes, want 1 to %d", driver, n, secretspec.MaxSecret)
	}
	return answer.Value, !answer.DoNotReuse, nil
}
