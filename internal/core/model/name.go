package model

import (
	"cmp"
	"strconv"

	"github.com/skep-dev/skep/api"
)

// NodeName returns a node's display name: its hostname, or else its ID.
func NodeName(n *api.Node) string { return cmp.Or(n.GetDescription().GetHostname(), n.GetId()) }

// TaskName returns the name of a task and of its container: "service.slot.id", or
// "service.node.id" for a task without slot.
func TaskName(t *api.Task) string {
	if name := t.GetAnnotations().GetName(); name != "" {
		return name
	}
	place := t.GetNodeId()
	if t.GetSlot() != 0 {
		place = strconv.FormatUint(t.GetSlot(), 10)
	}
	return t.GetServiceAnnotations().GetName() + "." + place + "." + t.GetId()
}

// SlotName returns the name of a task's service with its slot, as in web.2, or without one if it has none.
func SlotName(t *api.Task) string {
	if t.GetSlot() == 0 {
		return t.GetServiceAnnotations().GetName()
	}
	return t.GetServiceAnnotations().GetName() + "." + strconv.FormatUint(t.GetSlot(), 10)
}

// Overlay reports whether a network spans nodes, as its allocated state says.
func Overlay(n *api.Network) bool { return n.GetDriverState().GetName() == "overlay" }

// Ingress reports whether a network is the ingress network, marked by the spec's flag or by the legacy label.
func Ingress(n *api.Network) bool {
	a := n.GetSpec().GetAnnotations()
	_, internal := a.GetLabels()["com.docker.swarm.internal"]
	return n.GetSpec().GetIngress() || internal && a.GetName() == "ingress"
}

// NameOf returns an object's user-assigned name, which must be unique in its table, or "" for nodes and tasks.
func NameOf(o Object) string { return AnnotationsOf(o).GetName() }

// AnnotationsOf returns the name and the labels of an object, or nil for nodes and tasks.
func AnnotationsOf(o Object) *api.Annotations {
	switch o := o.(type) {
	case *api.Service:
		return o.GetSpec().GetAnnotations()
	case *api.Network:
		return o.GetSpec().GetAnnotations()
	case *api.Cluster:
		return o.GetSpec().GetAnnotations()
	case *api.Secret:
		return o.GetSpec().GetAnnotations()
	case *api.Config:
		return o.GetSpec().GetAnnotations()
	case *api.Volume:
		return o.GetSpec().GetAnnotations()
	case *api.Resource:
		return o.GetAnnotations()
	case *api.Extension:
		return o.GetAnnotations()
	default:
		return nil
	}
}
