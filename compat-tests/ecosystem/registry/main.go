// Command registry serves the API of Confluent's Schema Registry from memory, and prints its address.
package main

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/sr/srfake"
)

func main() {
	fmt.Println(srfake.New().URL())
	select {}
}
