// Command generate compiles the .proto files below a folder and runs the Go plugins that go.mod pins. It uses protocompile, buf's
// compiler, so protoc is not needed.
//
// Usage: generate [-out DIR] PROTO_ROOT
//
// Generated files are written below -out (default: PROTO_ROOT), at the paths
// that the go_package options name.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/protoutil"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"
)

const module = "github.com/skerrydb/skerry/proto"

// Each plugin is a tool of go.mod, so its version is pinned there.
var plugins = []struct {
	tool, parameter string
	// adapt, if it is set, changes the files before the plugin gets them.
	adapt func([]*descriptorpb.FileDescriptorProto) error
}{
	{"protoc-gen-go", "", acceptAnyText},
	{"protoc-gen-go-grpc", "require_unimplemented_servers=false", nil},
	{"protoc-gen-go-vtproto", "features=marshal+unmarshal+size", keepFast},
}

func main() {
	out := flag.String("out", "", "folder to write to (default: the root)")
	flag.Parse()
	if flag.NArg() != 1 {
		fmt.Fprintln(os.Stderr, "usage: generate [-out DIR] PROTO_ROOT")
		os.Exit(2)
	}
	root := flag.Arg(0)
	if *out == "" {
		*out = root
	}
	if err := run(root, *out); err != nil {
		fmt.Fprintln(os.Stderr, "generate:", err)
		os.Exit(1)
	}
}

func run(root, out string) error {
	names, err := protoFiles(root)
	if err != nil {
		return err
	}
	compiler := protocompile.Compiler{
		Resolver:       &protocompile.SourceResolver{ImportPaths: []string{root}},
		SourceInfoMode: protocompile.SourceInfoStandard,
	}
	files, err := compiler.Compile(context.Background(), names...)
	if err != nil {
		return err
	}
	for _, plugin := range plugins {
		request := &pluginpb.CodeGeneratorRequest{
			FileToGenerate: names,
			Parameter:      proto.String(strings.TrimPrefix(plugin.parameter+",module="+module, ",")),
			ProtoFile:      inDependencyOrder(files),
		}
		if plugin.adapt != nil {
			if err := plugin.adapt(request.ProtoFile); err != nil {
				return err
			}
		}
		if err := runPlugin(plugin.tool, request, out); err != nil {
			return fmt.Errorf("%s: %w", plugin.tool, err)
		}
	}
	return nil
}

func protoFiles(root string) ([]string, error) {
	var names []string
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".proto" {
			return err
		}
		name, err := filepath.Rel(root, path)
		names = append(names, filepath.ToSlash(name))
		return err
	})
	slices.Sort(names)
	return names, err
}

// inDependencyOrder lists imports before the files that import them, as
// plugins require.
func inDependencyOrder(files linker.Files) []*descriptorpb.FileDescriptorProto {
	var ordered []*descriptorpb.FileDescriptorProto
	seen := map[string]bool{}
	var visit func(protoreflect.FileDescriptor)
	visit = func(file protoreflect.FileDescriptor) {
		if seen[file.Path()] {
			return
		}
		seen[file.Path()] = true
		imports := file.Imports()
		for i := range imports.Len() {
			visit(imports.Get(i).FileDescriptor)
		}
		ordered = append(ordered, proto.CloneOf(protoutil.ProtoFromFileDescriptor(file)))
	}
	for _, file := range files {
		visit(file)
	}
	return ordered
}

func runPlugin(tool string, request *pluginpb.CodeGeneratorRequest, out string) error {
	input, err := proto.Marshal(request)
	if err != nil {
		return err
	}
	var output bytes.Buffer
	command := exec.Command("go", "tool", tool)
	command.Stdin = bytes.NewReader(input)
	command.Stdout = &output
	command.Stderr = os.Stderr
	if err := command.Run(); err != nil {
		return err
	}
	var response pluginpb.CodeGeneratorResponse
	if err := proto.Unmarshal(output.Bytes(), &response); err != nil {
		return err
	}
	if response.Error != nil {
		return errors.New(response.GetError())
	}
	for _, file := range response.GetFile() {
		path := filepath.Join(out, filepath.FromSlash(file.GetName()))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(file.GetContent()), 0o644); err != nil {
			return err
		}
	}
	return nil
}
