// Package config reads the settings of the server commands: defaults, then a YAML file, then flags, each overriding the one before.
//
//	settings ─┬─► flags and help
//	          ├─► YAML in (strict keys, also Pyroscope's; ${ENV} in values)
//	          └─► YAML out (-print-config; can be fed back)
//
// Each command has one table of settings. That table drives the flags, the YAML input and the YAML output, so all three always
// know the same settings. The commands share the rows that they have in common.
package config

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
)

// Command is the name of a server command.
type Command string

const (
	// CommandServe runs everything in one process, and creates a cluster by itself.
	CommandServe Command = "serve"
	// CommandNode runs a node of a cluster, with a router if it is given an address.
	CommandNode Command = "node"
	// CommandRouter runs a stateless router.
	CommandRouter Command = "router"
)

// Server holds the settings of a server command. Settings that the command does not have keep their defaults and are ignored.
type Server struct {
	Command Command
	Process
	Node
	Router
	Founding
	// Unused lists the settings that were given but have no effect.
	Unused []Unused
	// InForce lists the effective settings, with their origins and without secrets. ParseWithOrigins fills it.
	InForce []InForce
}

// Default returns the default settings of a command.
func Default(command Command) Server {
	s := Server{Command: command, Process: defaultProcess(), Node: defaultNode(), Router: defaultRouter(), Founding: defaultFounding()}
	if command == CommandNode {
		s.GRPCAddress = "" // a node serves the public API only if -grpc.address is set
	}
	return s
}

// HasNode reports whether the process stores data.
func (s Server) HasNode() bool { return s.Command != CommandRouter }

// HasRouter reports whether the process serves the public API.
func (s Server) HasRouter() bool { return s.GRPCAddress != "" }

// settings returns the command's table of names, documentation and checks, bound to the fields of s.
func (s *Server) settings() settings {
	switch s.Command {
	case CommandRouter:
		return slices.Concat(s.publicPort(), s.joining(), s.zone(), s.process(), s.router())
	case CommandNode:
		return slices.Concat(s.storage(), s.publicPort(), s.joining(), s.cluster(), s.zone(), s.process(), s.node(), s.Objects.settings(), s.router(),
			s.Compaction.settings(), s.Retention.settings(), s.DeadLetters.settings(), s.Spread.settings())
	}
	return slices.Concat(s.storage(), s.publicPort(), s.cluster(), s.zone(), s.founding(), s.process(), s.node(), s.Objects.settings(), s.router(),
		s.Compaction.settings(), s.Retention.settings(), s.DeadLetters.settings(), s.Spread.settings())
}

// plaintextTokens rejects ports on which other machines would send tokens without TLS. The Raft port never receives tokens.
func (s Server) plaintextTokens() []error {
	if s.TLS.Enabled() || s.AccessFile == "" && s.TokenFile == "" {
		return nil
	}
	setting := "auth.file"
	if s.AccessFile == "" {
		setting = "auth.token-file"
	}
	all := s.settings()
	var faults []error
	for _, port := range []struct{ name, address string }{
		{"grpc.address", s.GRPCAddress}, {"node.address", s.NodeAddress}, {"admin.address", s.AdminAddress}, {"http.address", s.HTTPAddress},
	} {
		_, _, malformed := splitAddress(port.address)
		if all.find(port.name) != nil && malformed == nil && !signpost.OnLoopback(port.address) {
			faults = append(faults,
				fmt.Errorf("%s with %s %q would send tokens over the network in the clear: set tls.cert-file and tls.key-file, or listen on 127.0.0.1",
					setting, port.name, port.address))
		}
	}
	return faults
}

// Validate reports all invalid settings, not only the first.
func (s Server) Validate() error {
	all := s.settings()
	faults := all.validate()
	if s.HasNode() {
		faults = append(faults, s.Objects.validate()...)
	}
	faults = append(faults, s.TLS.validate()...)
	if s.HasNode() && s.TLS.Enabled() && s.TLS.CAFile == "" {
		faults = append(faults, errors.New("nodes need tls.ca-file with TLS: they check each other's certificates"))
	}
	faults = append(faults, s.plaintextTokens()...)
	if s.HasNode() && s.AuditFile != "" && filepath.Clean(s.AuditFile) == filepath.Clean(s.DataDir) {
		faults = append(faults, fmt.Errorf("audit.file and data-dir are both %q: audit.file must be a file, and data-dir a directory", s.AuditFile))
	}
	listeners := map[string]string{
		"grpc.address": s.GRPCAddress, "http.address": s.HTTPAddress, "admin.address": s.AdminAddress,
		"node.address": s.NodeAddress, "raft.address": s.RaftAddress,
	}
	maps.DeleteFunc(listeners, func(name, _ string) bool { return all.find(name) == nil })
	return joinFaults(append(faults, distinctAddresses(listeners)...))
}
