// Command roles runs a Go client in one of the roles of ../../roles.py: roles CLIENT BOOTSTRAP ROLE TOPIC [ARGUMENT].
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"log"
	"os"
	"strconv"
	"strings"
)

// An operation handles one line of the input, and returns an offset if the role reports one.
type operation func(line string) (int64, error)

type client interface {
	read(offset int64)
	consume(group string)
	produce() operation
	admin() operation
}

var (
	ctx     = context.Background()
	brokers = strings.Split(os.Args[2], ",")
	topic   = os.Args[4]
	output  = json.NewEncoder(os.Stdout)
)

func main() {
	chosen := map[string]client{"franz-go": franz{}, "sarama": ibmSarama{}, "kafka-go": kafkaGo{}}[os.Args[1]]
	switch os.Args[3] {
	case "read":
		chosen.read(must(strconv.ParseInt(os.Args[5], 10, 64)))
	case "consume":
		chosen.consume(os.Args[5])
	case "share":
		chosen.(franz).share(os.Args[5], os.Args[6])
	case "produce":
		serve(chosen.produce())
	case "admin":
		serve(chosen.admin())
	}
}

func serve(handle operation) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		offset, err := handle(lines.Text())
		report(offset, lines.Bytes(), err)
	}
}

func report(offset int64, value []byte, err error) {
	if err != nil {
		check(output.Encode(map[string]any{"error": err.Error()}))
	} else {
		check(output.Encode(map[string]any{"offset": offset, "value": string(value)}))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
