package receive

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

// This file handles the methods and fields of clients that are newer than the router.

// unknownNamesMax limits the unknown methods, and the unknown fields, that are counted by name. All further ones count
// as "other".
const unknownNamesMax = 20

type unknownNames struct {
	mu    sync.Mutex
	names []string
}

// label returns the name under which an unknown method or field is counted.
func (u *unknownNames) label(name string) string {
	name = strings.ToValidUTF8(fmt.Sprintf("%.120s", name), "?")
	u.mu.Lock()
	defer u.mu.Unlock()
	if slices.Contains(u.names, name) {
		return name
	}
	if len(u.names) == unknownNamesMax {
		return "other"
	}
	u.names = append(u.names, name)
	return name
}

// Unknown handles the calls of methods that no service has.
func (g *guard) Unknown(_ any, stream grpc.ServerStream) error {
	route, _ := grpc.MethodFromServerStream(stream)
	g.log.Warn("a client calls an unknown method: if it is a newer Pyroscope, upgrade Skerry",
		zap.String("method", fmt.Sprintf("%.120s", route)))
	// Released commands recognise gRPC's own texts. If the method is defined, then this port lacks its whole service.
	service, method, _ := strings.Cut(strings.TrimPrefix(route, "/"), "/")
	if defined(service) && !defined(service+"."+method) {
		return status.Errorf(codes.Unimplemented, "unknown method %.120s for service %s", method, service)
	}
	return status.Errorf(codes.Unimplemented, "unknown service %.120s", service)
}

func defined(name string) bool {
	_, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	return err == nil
}

// sighting is the last request with an unknown field. Reports share the message, so it never changes.
type sighting struct {
	field *nodev1.UnknownField
	at    time.Time
}

// countUnknown counts an unknown field of a request of Pyroscope's API. The other APIs are left out, because their
// clients are nodes and commands, which are built to work with older releases.
func (c *call) countUnknown(field wirecodec.UnknownField) {
	if !strings.HasPrefix(c.route, publicRoutes) {
		return
	}
	f := &c.budget.failures
	method, name := path.Base(c.route), f.fieldNames.label(fmt.Sprintf("%s.%d", field.Message, field.Number))
	report := &nodev1.UnknownField{Method: method, Field: name, Client: clientOf(c.ctx).String()}
	c.budget.unknownFields.WithLabelValues(method, name).Inc()
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.sightings[method+name].at) > knownFor {
		c.budget.log.Warn("a client sends an unknown field: if it is a newer Pyroscope, upgrade Skerry",
			zap.Any("request", report))
	}
	f.sightings[method+name] = sighting{report, time.Now()}
}

// refuseUnknownFields refuses a request that deletes, if it has a field that might have narrowed it, such as a dry run.
func refuseUnknownFields(route string, request any) error {
	switch path.Base(route) {
	case "DeleteTenant", "DeleteService", "DeleteDatasets", "RemoveBlocks", "ForgetBlocks", "PurgeDLQ", "PurgeRetained",
		"ApproveRetention", "AdoptBaselines", "FinishDeletion":
	default:
		return nil
	}
	return protorange.Range(request.(proto.Message).ProtoReflect(), func(values protopath.Values) error {
		if m, ok := values.Index(-1).Value.Interface().(protoreflect.Message); ok && len(m.GetUnknown()) > 0 {
			number, _, _ := protowire.ConsumeTag(m.GetUnknown())
			return status.Errorf(codes.InvalidArgument, "this release does not know field %d of %s: leave it out, or upgrade Skerry; "+
				"nothing was deleted", number, m.Descriptor().Name())
		}
		return nil
	})
}
