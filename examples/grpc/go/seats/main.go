// Books a seat for each input line "SEAT CUSTOMER". Arguments: ADDRESSES TOPIC.
package main

import (
	"bufio"
	"context"
	crypto "crypto/rand"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"example.com/fruit/cache"
	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// tryToPublish returns true if the record is stored, and false if the caller must decide again.
func tryToPublish(ctx context.Context, cluster *nodes.Nodes, request *pb.PublishConditionalRequest) bool {
	for {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		node := cluster.Current()
		_, err := node.PublishConditional(attempt, request)
		cancel()
		switch status.Code(err) {
		case codes.OK:
			return true
		case codes.Aborted, codes.FailedPrecondition, codes.OutOfRange:
			return false
		}
		if !cluster.FailOver(node, err) {
			log.Fatal(err)
		}
	}
}

// book returns whether this call has got the seat.
func book(ctx context.Context, cluster *nodes.Nodes, seats *cache.Cache, topic, seat, customer string) bool {
	ownValues := map[string]bool{}
	for {
		booking, cursor := seats.Get(seat)
		if booking != nil {
			return ownValues[string(booking)]
		}
		requestID := crypto.Text()
		value := customer + " " + requestID
		ownValues[value] = true
		publish := &pb.PublishRequest{
			Topic: topic, RequestId: requestID, Records: []*pb.Record{{KeyText: &seat, ValueText: &value}}}
		if tryToPublish(ctx, cluster, &pb.PublishConditionalRequest{Publish: publish, Cursor: cursor}) {
			return true
		}
		time.Sleep(20*time.Millisecond + rand.N(80*time.Millisecond)) // the cache catches up meanwhile
	}
}

func main() {
	ctx, cluster := nodes.Connect(context.Background(), os.Args[1])
	seats := cache.Start(os.Args[1], os.Args[2])
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		seat, customer, _ := strings.Cut(lines.Text(), " ")
		if book(ctx, cluster, seats, os.Args[2], seat, customer) {
			fmt.Println(seat, customer, "booked")
		} else {
			fmt.Println(seat, customer, "taken")
		}
	}
}
