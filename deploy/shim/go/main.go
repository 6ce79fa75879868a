// This client asks a local server for a pod's address, prints it, and gives it back.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	berthv1 "client/berth/v1"
)

func main() {
	plaintext := grpc.WithTransportCredentials(insecure.NewCredentials())
	conn, err := grpc.NewClient("127.0.0.1:7400", plaintext, grpc.WithNoProxy())
	check(err)
	defer conn.Close()
	allocator := berthv1.NewAllocatorClient(conn)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	container := fmt.Sprint("c", time.Now().UnixNano())
	key := &berthv1.AttachmentKey{Network: "pods", ContainerId: container, Interface: "eth0"}
	pod := &berthv1.PodIdentity{Namespace: "shop", Name: "cart"}
	added, err := allocator.Allocate(ctx, &berthv1.AllocateRequest{Node: "worker-1", Attachment: key, Pod: pod})
	check(err)
	for _, address := range added.Addresses {
		fmt.Printf("%s/%d via %s\n", address.Address, address.PrefixLength, address.Gateway)
	}
	_, err = allocator.Release(ctx, &berthv1.ReleaseRequest{Node: "worker-1", Attachment: key})
	check(err)
}

func check(err error) {
	for _, detail := range status.Convert(err).Details() {
		if refusal, ok := detail.(*berthv1.Refusal); ok {
			log.Fatalf("%s: %s", refusal.Code, refusal.Message)
		}
	}
	if err != nil {
		log.Fatalf("%v; check that the server runs", err)
	}
}
