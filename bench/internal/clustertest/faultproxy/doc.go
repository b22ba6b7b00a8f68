// Package faultproxy injects network faults between processes on one machine. It listens on the addresses that the processes
// advertise, and forwards connections to their real addresses. It can hold, delay, throttle or reset the traffic.
//
//	caller 127.0.0.11 ──► advertised address of 12 ──► where 12 listens
//	                        │ out:  11 → 12 ──► queue ──► rule ──►
//	                        └ back: 11 ◄── rule ◄── queue ◄── 12 → 11
//
// The proxy identifies a caller by its source address, so each process must dial from its own IP. A rule applies to all bytes from one
// host to another, no matter which side dialed. It takes effect immediately, also on open connections.
//
// A dropped flow behaves like TCP over a broken link. Neither side gets an error, the sender can write until the buffers are full, and
// a close is not delivered. When the rule is removed, all data arrives late and in order. As with real TCP, bytes are never lost
// within a connection.
//
// The proxy never inspects the data. Only tests use it.
package faultproxy
