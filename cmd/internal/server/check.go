package server

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/security/access"
	"github.com/skerrydb/skerry/cmd/internal/security/certs"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/storage/objects"
)

// Check reports problems that would stop a process with valid settings from working on this machine as this user. It reads the
// configured files with the same code as a real start. It leaves no files behind, and tolerates ports that are in use.
func Check(settings config.Server) (warnings []string, err error) {
	s := &server{settings: settings, log: zap.NewNop(), metrics: prometheus.NewRegistry()}
	s.settings.AuditFile = "" // skip the audit file, because opening it would create it
	s.security, err = s.openSecurity()
	defer s.security.close()
	if err == nil {
		err = s.checkParts()
	}
	if err == nil && s.security.certs != nil {
		warnings, err = s.checkCertificate()
	}
	return warnings, errors.Join(checkAddresses(settings), checkFolders(settings), err)
}

// checkCertificate fails only if the process has peers, which verify the advertised hosts. Clients may instead use a proxy,
// a DNS name or a server name of their own, so their ports get at most a warning.
func (s *server) checkCertificate() (warnings []string, err error) {
	for _, pair := range listenAddresses(s.settings) {
		setting := pair[0]
		host, _, _ := net.SplitHostPort(pair[1])
		ip := net.ParseIP(host)
		mayHaveName := host == "" || ip.IsUnspecified() || ip != nil && s.security.certs.HasNames()
		if setting != "node.address" && setting != "raft.address" && !mayHaveName && !s.security.certs.Covers(host) {
			warnings = append(warnings, fmt.Sprintf("warning: the certificate is not valid for %s, so clients that dial %s refuse it", host, setting))
		}
	}
	if err = s.security.certs.CheckPeers(); err != nil && len(s.settings.Join) == 0 {
		return append(warnings, "warning: this node works only without peers: "+output.OneLine(err.Error())), nil
	}
	return warnings, err
}

// checkParts checks the files that a reload would refuse, and has the node and the router check their options.
func (s *server) checkParts() (err error) {
	settings := s.settings
	if settings.AccessFile != "" {
		err = access.Validate(settings.AccessFile)
	}
	if s.security.certs != nil {
		err = errors.Join(err, s.security.certs.CheckWhole())
	}
	if err != nil {
		return err
	}
	if _, err := s.security.serverOptions(certs.Port{}); err != nil {
		return err
	}
	if err := s.openPool(); err != nil {
		return err
	}
	defer s.pool.Close()
	if err := s.routerOptions().Validate(); err != nil || !settings.HasNode() {
		return err
	}
	options, err := s.nodeOptions()
	if err != nil {
		return err
	}
	return errors.Join(options.Validate(), settings.Spread.Options().Validate(), checkCredentials(settings))
}

// checkCredentials checks the S3 credentials file, which opening the bucket does not read. A node would start without the file, but
// could not use the bucket.
func checkCredentials(settings config.Server) error {
	s3 := settings.ObjectStore().S3
	if s3 == nil || s3.AccessKeyID != "" || s3.CredentialsFile == "" {
		return nil
	}
	if err := objects.CheckS3Credentials(s3.CredentialsFile); err != nil {
		return fmt.Errorf("storage.s3.credentials-file: %w", err)
	}
	return nil
}

// listenAddresses returns the names and values of the settings for the process's ports. An unused port has no value.
func listenAddresses(settings config.Server) [][2]string {
	addresses := [][2]string{{"grpc.address", settings.GRPCAddress}, {"http.address", settings.HTTPAddress}, {"admin.address", settings.AdminAddress}}
	if settings.HasNode() {
		addresses = append(addresses, [2]string{"node.address", settings.NodeAddress}, [2]string{"raft.address", settings.RaftAddress})
	}
	return addresses
}

// checkAddresses reports configured addresses that do not belong to this machine, and ports that this user may not listen on.
func checkAddresses(settings config.Server) error {
	addresses := listenAddresses(settings)
	if settings.LocalIP != "" {
		addresses = append(addresses, [2]string{"dial.local-ip", net.JoinHostPort(settings.LocalIP, "0")})
	}
	var errs []error
	for _, pair := range addresses {
		if setting, address := pair[0], pair[1]; address != "" {
			errs = append(errs, explainListen(setting, address, tryListening(address)))
		}
	}
	return errors.Join(errs...)
}

// firstFreePort is the first port that needs no privilege.
const firstFreePort = 1024

func tryListening(address string) error {
	tcp, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return err
	}
	// For an unprivileged port, listen on port 0 instead, so that the check cannot take the real port from a process that is just starting.
	if tcp.Port >= firstFreePort {
		tcp.Port = 0
	}
	listener, err := net.ListenTCP("tcp", tcp)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil
	}
	if err != nil {
		return errors.Unwrap(err) // the outer error would show port 0 instead of the configured port
	}
	return listener.Close()
}

// checkFolders checks the places that a start writes to.
func checkFolders(settings config.Server) error {
	var errs []error
	check := func(setting, path string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s is %q: %w", setting, path, err))
		}
	}
	if settings.AuditFile != "" {
		check("audit.file", settings.AuditFile, checkAppending(settings.AuditFile))
	}
	if settings.HasNode() {
		check("data-dir", settings.DataDir, checkWriting(nearestExisting(settings.DataDir)))
	}
	if settings.HasNode() && settings.Backend == config.BackendFolder {
		check("storage.filesystem.dir", settings.ObjectsDir, checkWriting(nearestExisting(settings.ObjectsDir)))
	}
	return errors.Join(errs...)
}

// nearestExisting returns the path itself if it exists, and otherwise its nearest ancestor that exists.
func nearestExisting(path string) string {
	for {
		_, err := os.Lstat(path)
		if !errors.Is(err, fs.ErrNotExist) || path == filepath.Dir(path) {
			return path
		}
		path = filepath.Dir(path)
	}
}

func checkAppending(path string) error {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return checkWriting(filepath.Dir(path))
	}
	if err != nil {
		return err
	}
	return file.Close()
}

// checkWriting creates a file in a folder and removes it: permissions alone do not show a read-only mount.
func checkWriting(folder string) error {
	file, err := os.CreateTemp(folder, ".skerry-check-*")
	if err != nil {
		return fmt.Errorf("cannot create a file in %s: %w: check that the path is a directory, and is writable by this user", folder, errors.Unwrap(err))
	}
	return errors.Join(file.Close(), os.Remove(file.Name()))
}

// withOwnerHint adds the usual remedy to an error that denies access to a file in the data directory.
func withOwnerHint(err error, dataDir string) error {
	denied, isPath := errors.AsType[*fs.PathError](err)
	inData := isPath && strings.HasPrefix(denied.Path, filepath.Clean(dataDir)+"/")
	if !inData || !errors.Is(denied, fs.ErrPermission) {
		return err
	}
	return fmt.Errorf("%w; if another user has restored or copied the data, run as root: chown -R %d:%d %s",
		err, os.Geteuid(), os.Getegid(), shell.Quote(dataDir))
}
