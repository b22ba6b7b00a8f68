package audit

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// requestJSONBytesMax limits the logged JSON. Operators' requests are typically a few hundred bytes.
	requestJSONBytesMax = 4 << 10
	// A request larger than requestBytesMax is logged only by its size.
	requestBytesMax = 64 << 10
	// nestingMax is the deepest nesting of any request message. A test checks this.
	nestingMax = 8
)

// summarize describes a request in a few words, if its method name is not enough. The summary stays readable even if the request
// is truncated in the log.
func summarize(request any) string {
	const tenantBytesMax = 1 << 10
	switch request := request.(type) {
	case *metastorev1.DeleteTenantRequest:
		return fmt.Sprintf("delete tenant %q", shorten(request.GetTenantId(), tenantBytesMax))
	case *adminv1.DeleteServiceRequest:
		if request.GetPreviewTenant() {
			return fmt.Sprintf("preview the deletion of tenant %q", shorten(request.GetTenant(), tenantBytesMax))
		}
		d := request.Deletion()
		return fmt.Sprintf("delete service %q of tenant %q", shorten(d.Service, tenantBytesMax), shorten(d.Tenant, tenantBytesMax)) +
			d.Window().Describe(" from %s to %s")
	case *metastorev1.DeleteDatasetsRequest:
		return fmt.Sprintf("delete the services that match %q of tenant %q",
			shorten(request.GetFilter().GetServiceNameRegex(), tenantBytesMax), shorten(request.GetTenant(), tenantBytesMax))
	case *adminv1.ControlCompactionRequest:
		return "compaction " + strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(request.GetAction().String(), "ACTION_"), "_", " "))
	case *nodev1.DeleteTenantRequest:
		return fmt.Sprintf("delete tenant %q in group %d", shorten(request.GetTenant(), tenantBytesMax), request.GetGroupId())
	}
	operation := operationOf(request).ProtoReflect()
	if action := operation.WhichOneof(operation.Descriptor().Oneofs().ByName("action")); action != nil {
		return strings.ReplaceAll(string(action.Name()), "_", " ")
	}
	return ""
}

// IsDryRun reports whether a request asks only what would happen.
func IsDryRun(request any) bool {
	message, ok := request.(proto.Message)
	return ok && isDryRun(message.ProtoReflect(), nestingMax)
}

// describe formats a request or a response for the log, and reports whether it is a dry run.
func describe(request any) (json.RawMessage, bool) {
	message, ok := request.(proto.Message)
	if !ok {
		return quote(fmt.Sprintf("%T", request)), false
	}
	dry := isDryRun(message.ProtoReflect(), nestingMax)
	if size := proto.Size(message); size > requestBytesMax {
		return quote(fmt.Sprintf("%d bytes", size)), dry
	}
	message = proto.Clone(message)
	redact(message.ProtoReflect(), nestingMax)
	formatted, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(message)
	if err != nil {
		return quote("unprintable: " + err.Error()), dry
	}
	// protojson deliberately varies its whitespace, so compact the output.
	var compact bytes.Buffer
	if err := json.Compact(&compact, formatted); err != nil {
		return quote("unprintable: " + err.Error()), dry
	}
	if compact.Len() > requestJSONBytesMax {
		return quote(shorten(compact.String(), requestJSONBytesMax)), dry
	}
	return compact.Bytes(), dry
}

func quote(text string) json.RawMessage {
	quoted, err := json.Marshal(text)
	if err != nil {
		return nil
	}
	return quoted
}

// shorten truncates a text to the given number of bytes, and marks the cut with an ellipsis.
func shorten(text string, most int) string {
	if len(text) <= most {
		return text
	}
	return strings.ToValidUTF8(text[:most], "") + "…"
}

// isDryRun reports whether a dry_run field is set. It also searches nested messages, because router requests wrap node requests.
func isDryRun(message protoreflect.Message, nesting int) bool {
	dry := false
	message.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.IsList() || field.IsMap():
		case field.Kind() == protoreflect.BoolKind && field.Name() == "dry_run":
			dry = value.Bool()
		case field.Message() != nil && nesting > 0:
			dry = isDryRun(value.Message(), nesting-1)
		}
		return !dry
	})
	return dry
}

// redact removes secrets from a message.
func redact(message protoreflect.Message, nesting int) {
	message.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case nesting == 0 || isSecret(field):
			message.Clear(field)
			if field.Kind() == protoreflect.StringKind && !field.IsList() && !field.IsMap() {
				message.Set(field, protoreflect.ValueOfString("redacted"))
			}
		case field.Name() == "backup_to": // A refused URL is logged too, and may have a signature.
			if place, _, signed := strings.Cut(value.String(), "?"); signed {
				message.Set(field, protoreflect.ValueOfString(place+"?redacted"))
			}
		case field.IsMap():
			if field.MapValue().Message() != nil {
				value.Map().Range(func(_ protoreflect.MapKey, entry protoreflect.Value) bool {
					redact(entry.Message(), nesting-1)
					return true
				})
			}
		case field.Message() == nil:
		case field.IsList():
			for i := range value.List().Len() {
				redact(value.List().Get(i).Message(), nesting-1)
			}
		default:
			redact(value.Message(), nesting-1)
		}
		return true
	})
}

// isSecret recognizes secret fields by their name, so that new fields are covered automatically.
func isSecret(field protoreflect.FieldDescriptor) bool {
	if field.Kind() != protoreflect.StringKind && field.Kind() != protoreflect.BytesKind {
		return false
	}
	name := string(field.Name())
	for _, word := range []string{"secret", "password", "private_key", "credential"} {
		if strings.Contains(name, word) {
			return true
		}
	}
	return name == "token" || strings.HasSuffix(name, "_token") && name != "page_token" && name != "next_page_token"
}
