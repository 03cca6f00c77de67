<?php

/** Calls one node until it fails, and then the next. */
final class Nodes
{
    private const PERMANENT = [400, 401, 403, 404];

    private CurlHandle $curl;
    private array $addresses;
    private string $scheme = "http";

    /** On a secure cluster, set CA_FILE and AUTHORIZATION. */
    public function __construct(string $addresses)
    {
        $this->addresses = explode(",", $addresses);
        $this->curl = curl_init();
        curl_setopt($this->curl, CURLOPT_PROXY, ""); // remove this to use http_proxy and https_proxy
        $headers = ["content-type: application/json"];
        if ($caFile = getenv("CA_FILE")) {
            curl_setopt($this->curl, CURLOPT_CAINFO, $caFile);
            $headers[] = "authorization: " . getenv("AUTHORIZATION");
            $this->scheme = "https";
        }
        curl_setopt_array($this->curl, [CURLOPT_HTTPHEADER => $headers, CURLOPT_RETURNTRANSFER => true, CURLOPT_TIMEOUT => 2]);
    }

    /** Sends the same request until a node accepts it. Throws an error that every node would return. */
    public function call(string $method, array $request): array
    {
        curl_setopt($this->curl, CURLOPT_POSTFIELDS, json_encode($request, JSON_THROW_ON_ERROR));
        for ($attempt = 0; $attempt < 50; $attempt++) {
            curl_setopt($this->curl, CURLOPT_URL, "$this->scheme://{$this->addresses[0]}/ottla.v1.MessagingService/$method");
            $body = curl_exec($this->curl);
            $status = curl_getinfo($this->curl, CURLINFO_RESPONSE_CODE);
            if ($body !== false && $status === 200) {
                return json_decode($body, true);
            }
            if (in_array($status, self::PERMANENT)) {
                throw new RuntimeException($body);
            }
            fwrite(STDERR, ($body ?: curl_error($this->curl)) . "\n");
            $this->addresses[] = array_shift($this->addresses);
            // The pause doubles while calls fail in a row, and is at least the delay that an overloaded node asks for.
            // The jitter keeps its clients from returning together.
            $details = array_column(json_decode($body ?: "{}", true)["details"] ?? [], "debug");
            $pause = max(min(0.1 * 2 ** $attempt, 2), (float) (array_column($details, "retryDelay")[0] ?? 0));
            usleep((int) ($pause * random_int(1_000_000, 1_500_000)));
        }
        throw new RuntimeException("no node has confirmed $method: it may or may not have taken effect");
    }
}
