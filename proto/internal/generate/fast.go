package main

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
)

// fastMessages lists, for the packages in which most messages are rare, those that get vtprotobuf's methods: the
// frequent, the bulky and the stored ones. The types of their fields get them too, and so does every message of the
// other packages. The methods are three quarters of the generated code, and every first build compiles them.
var fastMessages = map[string][]string{
	"skerry.node.v1": {
		// Writes, queries, polls and transfers
		"AddBlockRequest", "AddBlockResponse", "GetBlocksRequest", "GetBlocksResponse",
		"QueryRequest", "QueryResponse", "QueryBlocksResponse", "QueryLabelsResponse",
		"ListTenantsRequest", "ListTenantsResponse", "TenantStatsRequest", "TenantStatsResponse",
		"ListTenantStatsRequest", "ListTenantStatsResponse",
		"PollCompactionRequest", "PollCompactionResponse", "AcceptTransfersRequest", "AcceptTransfersResponse",
		// Moves, backups, imports and the samples of adaptive placement
		"StepMoveRequest", "ReadTableResponse", "RestoreGroupRequest", "ImportTombstonesRequest",
		"PlacementSamplesResponse",
		// Stored messages
		"Table", "TenantSizesResponse", "MergeScan", "SizeBaselines", "OwnerMemory",
	},
	"skerry.admin.v1": {
		"ImportBlocksRequest", "ImportTombstonesRequest", "ListTenantStatsResponse", "QueryExplanation",
	},
}

// keepFast removes from the files the messages that need no methods of vtprotobuf, and the services that use them.
func keepFast(files []*descriptorpb.FileDescriptorProto) error {
	byName, kept := map[string]*descriptorpb.DescriptorProto{}, map[*descriptorpb.DescriptorProto]bool{}
	var index func(scope string, message, outermost *descriptorpb.DescriptorProto)
	index = func(scope string, message, outermost *descriptorpb.DescriptorProto) {
		name := scope + "." + message.GetName()
		byName[name] = outermost
		for _, enum := range message.EnumType {
			byName[name+"."+enum.GetName()] = outermost
		}
		for _, nested := range message.NestedType {
			index(name, nested, outermost)
		}
	}
	var keep func(*descriptorpb.DescriptorProto)
	keep = func(message *descriptorpb.DescriptorProto) {
		if message == nil || kept[message] {
			return
		}
		kept[message] = true
		for _, field := range message.Field {
			keep(byName[field.GetTypeName()])
		}
		for _, nested := range message.NestedType {
			keep(nested)
		}
	}
	for _, file := range files {
		for _, message := range file.MessageType {
			index("."+file.GetPackage(), message, message)
		}
	}
	for pkg, names := range fastMessages {
		for _, name := range names {
			message := byName["."+pkg+"."+name]
			if message == nil {
				return fmt.Errorf("fastMessages lists %s, but %s has no such message", name, pkg)
			}
			keep(message)
		}
	}
	for _, file := range files {
		if fastMessages[file.GetPackage()] != nil {
			rare := func(m *descriptorpb.DescriptorProto) bool { return !kept[m] }
			file.MessageType = slices.DeleteFunc(file.MessageType, rare)
			file.Service, file.SourceCodeInfo = nil, nil
		}
	}
	return nil
}

// acceptAnyText makes the standard codec accept strings that are not valid UTF-8 in Skerry's own messages, as
// vtprotobuf does. Otherwise one odd byte in an error or an object's name would fail a whole heartbeat or report.
// Only editions have that option, so it turns the files into their equivalents in edition 2023. The sources stay
// proto3, which the compilers of all clients read.
func acceptAnyText(files []*descriptorpb.FileDescriptorProto) error {
	for _, file := range files {
		if !strings.HasPrefix(file.GetPackage(), "skerry.") {
			continue
		}
		file.Syntax, file.Edition = proto.String("editions"), descriptorpb.Edition_EDITION_2023.Enum()
		file.Options.Features = &descriptorpb.FeatureSet{
			FieldPresence:  descriptorpb.FeatureSet_IMPLICIT.Enum(),
			Utf8Validation: descriptorpb.FeatureSet_NONE.Enum(),
		}
		convertOptional(file.MessageType)
	}
	return nil
}

// convertOptional replaces the oneofs by which proto3 describes optional fields. Those come after the real ones.
func convertOptional(messages []*descriptorpb.DescriptorProto) {
	for _, message := range messages {
		for _, field := range message.Field {
			if !field.GetProto3Optional() {
				continue
			}
			message.OneofDecl = message.OneofDecl[:len(message.OneofDecl)-1]
			field.Proto3Optional, field.OneofIndex = nil, nil
			if field.GetType() != descriptorpb.FieldDescriptorProto_TYPE_MESSAGE {
				presence := &descriptorpb.FeatureSet{FieldPresence: descriptorpb.FeatureSet_EXPLICIT.Enum()}
				field.Options = &descriptorpb.FieldOptions{Features: presence}
			}
		}
		convertOptional(message.NestedType)
	}
}
