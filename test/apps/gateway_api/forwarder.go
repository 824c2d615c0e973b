// A client of Kubernetes that hands every call to the harness.
package suite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

type question = map[string]any

var (
	turn      sync.Mutex
	questions = json.NewEncoder(os.Stdout)
	answers   = json.NewDecoder(os.Stdin)
)

// ask decodes the harness's answer into the value that result points to, unless that is nil.
func ask(q question, result any) error {
	turn.Lock()
	defer turn.Unlock()
	var answer struct {
		Error  string
		Result json.RawMessage
	}
	if err := questions.Encode(q); err != nil {
		return err
	}
	if err := answers.Decode(&answer); err != nil {
		return err
	}
	switch {
	case answer.Error == "NotFound":
		return apierrors.NewNotFound(schema.GroupResource{}, fmt.Sprint(q["name"]))
	case answer.Error == "AlreadyExists":
		return apierrors.NewAlreadyExists(schema.GroupResource{}, fmt.Sprint(q["name"]))
	case answer.Error != "":
		return errors.New(answer.Error)
	case result == nil:
		return nil
	}
	reflect.ValueOf(result).Elem().SetZero()
	return json.Unmarshal(answer.Result, result)
}

// forwarder has the six methods that the suite uses.
type forwarder struct{ client.Client }

func about(op string, o client.Object, body any) question {
	kind := o.GetObjectKind().GroupVersionKind().Kind
	if kind == "" {
		kind = reflect.TypeOf(o).Elem().Name()
	}
	return question{"op": op, "kind": kind, "namespace": o.GetNamespace(), "name": o.GetName(), "body": body}
}

func (forwarder) Get(_ context.Context, key client.ObjectKey, o client.Object, _ ...client.GetOption) error {
	q := about("get", o, nil)
	q["namespace"], q["name"] = key.Namespace, key.Name
	return ask(q, o)
}

func (forwarder) Create(_ context.Context, o client.Object, _ ...client.CreateOption) error {
	return ask(about("create", o, o), o)
}

func (forwarder) Update(_ context.Context, o client.Object, _ ...client.UpdateOption) error {
	return ask(about("update", o, o), o)
}

func (forwarder) Delete(_ context.Context, o client.Object, _ ...client.DeleteOption) error {
	return ask(about("delete", o, nil), nil)
}

func (forwarder) Patch(_ context.Context, o client.Object, patch client.Patch, _ ...client.PatchOption) error {
	data, err := patch.Data(o)
	if err != nil {
		return err
	}
	return ask(about("patch", o, json.RawMessage(data)), o)
}

func (forwarder) List(_ context.Context, list client.ObjectList, options ...client.ListOption) (err error) {
	o, wanted := (&client.ListOptions{}).ApplyOptions(options), labels.Set{}
	if o.LabelSelector != nil {
		if wanted, err = labels.ConvertSelectorToLabelsMap(o.LabelSelector.String()); err != nil {
			return err
		}
	}
	kind := strings.TrimSuffix(reflect.TypeOf(list).Elem().Name(), "List")
	return ask(question{"op": "list", "kind": kind, "namespace": o.Namespace, "labels": wanted}, list)
}
