package config

import (
	"errors"
	"net"
	"regexp"
	"time"
)

// Process holds the settings that all server commands share.
type Process struct {
	// HTTPAddress serves the status page, metrics, health and profiling. Port 0 picks a free port.
	HTTPAddress string
	// PageDetails says who sees tenant names, queries and settings on the status page while there is no AccessFile.
	PageDetails string
	// PathPrefix is a path below which the HTTP port also serves everything. It may be empty.
	PathPrefix string
	// AdminAddress is a separate address for the admin API. If it is empty, the other gRPC ports serve that API. Port 0 picks a free port.
	AdminAddress string
	// LocalIP is the source address of outgoing connections; empty lets the system choose.
	LocalIP string
	// TLS applies to all ports.
	TLS TLS
	// AccessFile maps tokens and certificates to roles. If it is empty, all calls are allowed.
	AccessFile string
	// TokenFile holds the token that this process sends to nodes. It may be empty.
	TokenFile string
	// AuditFile records the actions of operators. If it is empty, they go to the log.
	AuditFile string
	// LogLevel is debug, info, warn or error.
	LogLevel string
	// LogFormat is console or json.
	LogFormat string
	// ShutdownTimeout is how long a graceful shutdown may take before the process exits anyway.
	ShutdownTimeout time.Duration
	// ShutdownDelay is how long the process keeps serving after SIGTERM.
	ShutdownDelay time.Duration
}

// TLS names the files that secure incoming and outgoing connections. All are empty if TLS is off.
type TLS struct {
	// CertFile and KeyFile are PEM files. Either both or neither must be set.
	CertFile, KeyFile string
	// CAFile is a PEM file with the CAs that sign peers' certificates; empty uses the system's CAs.
	CAFile string
	// RequireClientCert rejects callers that have no certificate from one of those CAs.
	RequireClientCert bool
}

// Enabled reports whether TLS is on.
func (t TLS) Enabled() bool { return t.CertFile != "" }

// LocalAddress returns LocalIP in parsed form, or nil if it is not set.
func (p Process) LocalAddress() net.IP { return net.ParseIP(p.LocalIP) }

func (t TLS) validate() []error {
	var faults []error
	if (t.CertFile == "") != (t.KeyFile == "") {
		faults = append(faults, errors.New("tls.cert-file and tls.key-file belong together: set both or none"))
	}
	if t.CertFile == "" && t.KeyFile == "" && (t.CAFile != "" || t.RequireClientCert) {
		faults = append(faults, errors.New("TLS needs tls.cert-file and tls.key-file: set them, or leave out tls.ca-file and tls.require-client-cert"))
	}
	if t.RequireClientCert && t.CAFile == "" {
		faults = append(faults, errors.New("tls.require-client-cert needs tls.ca-file, which lists the CAs that may sign client certificates"))
	}
	return faults
}

// The values of Process.PageDetails.
const (
	PageDetailsLocal     = "localhost"
	PageDetailsEverybody = "everybody"
)

func pathPrefix(v string) error {
	if !regexp.MustCompile(`^(/[\w~-][\w.~-]*)*/?$`).MatchString(v) {
		return errors.New("want a path such as /skerry, with only letters, digits and - _ . ~ between its slashes")
	}
	return nil
}

func defaultProcess() Process {
	return Process{HTTPAddress: "127.0.0.1:9096", PageDetails: PageDetailsLocal, LogLevel: "info", LogFormat: "console", ShutdownTimeout: 10 * time.Second}
}

func (p *Process) process() settings {
	return settings{
		{"http.address", "HOST:PORT", "listen address for the status page, metrics, health and profiling; port 0 picks a free one",
			(*text)(&p.HTTPAddress), listenAddress(p.HTTPAddress)},
		{"http.page-details", "WHO", "if -auth.file is not set, who sees tenant names, queries and settings on the status page: localhost or everybody",
			oneOf(&p.PageDetails, PageDetailsLocal, PageDetailsEverybody), nil},
		{"http.path-prefix", "PATH", "path at which a reverse proxy serves the status page, such as /skerry; the paths without it keep working",
			(*text)(&p.PathPrefix), optional(p.PathPrefix, pathPrefix)},
		{"admin.address", "HOST:PORT",
			"separate address for the admin API; if empty, that API is served on -node.address, " +
				"and also on -grpc.address if that is a loopback address or if -auth.file is set",
			(*text)(&p.AdminAddress), optional(p.AdminAddress, listenAddress)},
		{"dial.local-ip", "IP", "local address for connections to other processes; empty lets the system choose",
			(*text)(&p.LocalIP), optional(p.LocalIP, ipAddress)},
		{"tls.cert-file", "FILE", "PEM server and client certificate for all ports; reloaded on change; empty disables TLS",
			(*text)(&p.TLS.CertFile), nil},
		{"tls.key-file", "FILE", "PEM private key for -tls.cert-file",
			(*text)(&p.TLS.KeyFile), nil},
		{"tls.ca-file", "FILE", "PEM file with the CAs that sign peers' certificates; empty uses the system's CAs; required on nodes that use TLS",
			(*text)(&p.TLS.CAFile), nil},
		{"tls.require-client-cert", "BOOL", "refuse callers without a certificate signed by -tls.ca-file; does not apply to -http.address",
			(*toggle)(&p.TLS.RequireClientCert), nil},
		{"auth.file", "FILE", "access file, which grants roles to tokens and certificates; reloaded on change; empty allows everything",
			(*text)(&p.AccessFile), nil},
		{"auth.token-file", "FILE", "file with the token that this process sends to nodes; needed if the process's certificate does not identify it",
			(*text)(&p.TokenFile), nil},
		{"audit.file", "FILE", "audit log of operators' actions, as JSON lines; empty uses the process log",
			(*text)(&p.AuditFile), nil},
		{"log.level", "LEVEL", "least severe level to log: debug, info, warn or error",
			oneOf(&p.LogLevel, "debug", "info", "warn", "error"), nil},
		{"log.format", "FORMAT", "format of the log: console or json",
			oneOf(&p.LogFormat, "console", "json"), nil},
		{"shutdown.delay", "DURATION", "after SIGTERM, report not ready but keep serving for this long, so that load balancers can remove the process; " +
			"a removed node reports not ready for three times as long, then exits",
			(*duration)(&p.ShutdownDelay), between(p.ShutdownDelay, 0, time.Hour)},
		{"shutdown.timeout", "DURATION", "timeout for a graceful shutdown",
			(*duration)(&p.ShutdownTimeout), between(p.ShutdownTimeout, time.Millisecond, time.Hour)},
	}
}
