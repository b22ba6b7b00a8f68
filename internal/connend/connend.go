// Package connend lets the handler of a call observe the end of the call's connection. gRPC offers that only to a
// stats handler, which would keep the bytes of every request in memory until its call has ended.
package connend

import "context"

type key struct{}

// With returns the context of a call, given a context that is cancelled when the call's connection is closed.
func With(call, connection context.Context) context.Context {
	return context.WithValue(call, key{}, connection)
}

// Of returns the context of a call's connection, or nil if the server does not provide one.
func Of(call context.Context) context.Context {
	connection, _ := call.Value(key{}).(context.Context)
	return connection
}
