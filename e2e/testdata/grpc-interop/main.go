// Command grpc-interop runs one of gRPC's interoperability test cases, and exits with 1 if it fails. With a CA file, it uses TLS.
//
//	grpc-interop ADDRESS CASE [CA-FILE]
//
// The cases and their checks are gRPC's own. Its own command is not used, because that includes xDS, which is slow to compile.
package main

import (
	"context"
	"log"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop"
	pb "google.golang.org/grpc/interop/grpc_testing"
)

func main() {
	creds := insecure.NewCredentials()
	if len(os.Args) > 3 {
		var err error
		if creds, err = credentials.NewClientTLSFromFile(os.Args[3], ""); err != nil {
			log.Fatal(err)
		}
	}
	conn, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(creds), grpc.WithNoProxy())
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	cases := map[string]func(context.Context, pb.TestServiceClient, ...grpc.CallOption){
		"empty_unary":                 interop.DoEmptyUnaryCall,
		"large_unary":                 interop.DoLargeUnaryCall,
		"client_streaming":            interop.DoClientStreaming,
		"server_streaming":            interop.DoServerStreaming,
		"ping_pong":                   interop.DoPingPong,
		"empty_stream":                interop.DoEmptyStream,
		"timeout_on_sleeping_server":  interop.DoTimeoutOnSleepingServer,
		"cancel_after_begin":          interop.DoCancelAfterBegin,
		"cancel_after_first_response": interop.DoCancelAfterFirstResponse,
		"status_code_and_message":     interop.DoStatusCodeAndMessage,
		"special_status_message":      interop.DoSpecialStatusMessage,
		"custom_metadata":             interop.DoCustomMetadata,
	}
	switch ctx, name := context.Background(), os.Args[2]; {
	case name == "unimplemented_method":
		interop.DoUnimplementedMethod(ctx, conn)
	case name == "unimplemented_service":
		interop.DoUnimplementedService(ctx, pb.NewUnimplementedServiceClient(conn))
	case cases[name] != nil:
		cases[name](ctx, pb.NewTestServiceClient(conn))
	default:
		log.Fatalf("unknown case %q", name)
	}
}
