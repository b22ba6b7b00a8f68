package signpost

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// Identify returns an interceptor that adds the identity of the process to responses to health checks.
func Identify(identity func() Identity) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		if info.FullMethod == healthv1.Health_Check_FullMethodName {
			_ = grpc.SetHeader(ctx, metadata.Pairs(identityHeader, identity().String())) // fails only if the caller has gone
		}
		return handler(ctx, request)
	}
}

// Refer registers a stub for a service. The stub refuses every call, with the referral or the error that the given callback returns.
func Refer(server grpc.ServiceRegistrar, service *grpc.ServiceDesc, where func(context.Context) (Referral, error)) {
	refuse := func(ctx context.Context) error {
		referral, err := where(ctx)
		if err != nil {
			return err
		}
		all := referral.Addresses[:min(len(referral.Addresses), maxAddresses)]
		referral.Addresses = all
		if !sameMachine(ctx) {
			// Drop loopback addresses, because they would make a CLI command on another machine connect to its own machine.
			referral.Addresses = slices.DeleteFunc(slices.Clone(all), OnLoopback)
		}
		if len(referral.Addresses) == 0 {
			return referral.refusal(service.ServiceName, "the service is reachable only from the server's own machine, at "+strings.Join(all, ", "))
		}
		return referral.refusal(service.ServiceName, "it is at "+strings.Join(referral.Addresses, ", "))
	}
	standIn := grpc.ServiceDesc{ServiceName: service.ServiceName}
	for _, method := range service.Methods {
		method.Handler = func(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			return nil, refuse(ctx)
		}
		standIn.Methods = append(standIn.Methods, method)
	}
	for _, stream := range service.Streams {
		stream.Handler = func(_ any, stream grpc.ServerStream) error { return refuse(stream.Context()) }
		standIn.Streams = append(standIn.Streams, stream)
	}
	server.RegisterService(&standIn, nil)
}

// AddressesOf returns the addresses at which the caller may reach another port of this process. If that port listens on the host
// that the caller has dialled, the result includes that host, because its name matches the server's certificate and an IP address
// may not. The parameter "advertised" may be empty.
func AddressesOf(ctx context.Context, port net.Addr, advertised string) []string {
	listening := addrPort(port)
	_, number, _ := net.SplitHostPort(port.String())
	var addresses []string
	if caller, ok := peer.FromContext(ctx); ok && (listening.Addr().IsUnspecified() || listening.Addr() == addrPort(caller.LocalAddr).Addr()) {
		addresses = append(addresses, ":"+number)
	}
	if advertised != "" {
		addresses = append(addresses, advertised)
	}
	if !listening.Addr().IsUnspecified() && advertised != port.String() {
		addresses = append(addresses, port.String())
	}
	return addresses
}

func addrPort(address net.Addr) netip.AddrPort {
	tcp, ok := address.(*net.TCPAddr)
	if !ok {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap(), tcp.AddrPort().Port())
}

func sameMachine(ctx context.Context) bool {
	caller, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	from := addrPort(caller.Addr).Addr()
	return from.IsLoopback() || from == addrPort(caller.LocalAddr).Addr()
}

// ForCommands returns a registrar whose services accept calls only from CLI commands. This is not a security measure. It catches a
// misconfiguration: if Pyroscope were connected to a node's port, it could add blocks but would never get compaction jobs.
func ForCommands(server grpc.ServiceRegistrar) grpc.ServiceRegistrar { return forCommands{server} }

type forCommands struct{ server grpc.ServiceRegistrar }

// RegisterService registers a copy of the description with wrapped handlers. The original belongs to generated code and must not change.
func (f forCommands) RegisterService(service *grpc.ServiceDesc, implementation any) {
	guarded := *service
	guarded.Methods = slices.Clone(service.Methods)
	for i, method := range service.Methods {
		guarded.Methods[i].Handler = func(server any, ctx context.Context, decode func(any) error, next grpc.UnaryServerInterceptor) (any, error) {
			if !IsCommand(ctx) {
				return nil, status.Errorf(codes.Unimplemented,
					"unknown service %s: this port is for nodes and operators; Pyroscope needs the -grpc.address of a router", service.ServiceName)
			}
			return method.Handler(server, ctx, decode, next)
		}
	}
	f.server.RegisterService(&guarded, implementation)
}

// IsCommand reports whether a call comes from a command of Skerry.
func IsCommand(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, commandHeader)) > 0
}
