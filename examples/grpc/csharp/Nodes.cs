using System.Globalization;
using System.Net;
using System.Security.Cryptography.X509Certificates;
using System.Text.Json.Nodes;
using System.Text.RegularExpressions;

/// <summary>Calls one node until it fails, and then the next.</summary>
class Nodes
{
    static readonly HttpStatusCode[] Permanent =
        [HttpStatusCode.BadRequest, HttpStatusCode.Unauthorized, HttpStatusCode.Forbidden, HttpStatusCode.NotFound];

    readonly HttpClient http;
    readonly Queue<string> urls;

    /// <summary>On a secure cluster, set CA_FILE and AUTHORIZATION.</summary>
    public Nodes(string addresses)
    {
        var handler = new SocketsHttpHandler { UseProxy = false }; // true uses http_proxy and https_proxy
        http = new HttpClient(handler) { Timeout = TimeSpan.FromSeconds(2) };
        var scheme = "http";
        if (Environment.GetEnvironmentVariable("CA_FILE") is { } caFile)
        {
            var trust = handler.SslOptions.CertificateChainPolicy = new X509ChainPolicy();
            trust.TrustMode = X509ChainTrustMode.CustomRootTrust;
            trust.RevocationMode = X509RevocationMode.NoCheck;
            trust.CustomTrustStore.ImportFromPemFile(caFile);
            http.DefaultRequestHeaders.Add("authorization", Environment.GetEnvironmentVariable("AUTHORIZATION"));
            scheme = "https";
        }
        urls = new(addresses.Split(',').Select(address => $"{scheme}://{address}/ottla.v1.MessagingService/"));
    }

    /// <summary>Sends the same request until a node accepts it. Throws an error that every node would return.</summary>
    public async Task<JsonNode> Call(string method, object request)
    {
        var json = System.Text.Json.JsonSerializer.Serialize(request);
        for (var attempt = 0; attempt < 50; attempt++)
        {
            // The pause doubles while calls fail in a row, and is at least the delay that an overloaded node asks for.
            var pause = Math.Min(0.1 * Math.Pow(2, attempt), 2);
            try
            {
                using var response = await http.PostAsync(urls.Peek() + method, new StringContent(json, null, "application/json"));
                var body = await response.Content.ReadAsStringAsync();
                if (response.IsSuccessStatusCode) return JsonNode.Parse(body)!;
                if (Permanent.Contains(response.StatusCode)) throw new InvalidOperationException(body);
                Console.Error.WriteLine(body);
                var delay = Regex.Match(body, "\"retryDelay\":\"([0-9.]+)s\"");
                if (delay.Success) pause = Math.Max(pause, double.Parse(delay.Groups[1].Value, CultureInfo.InvariantCulture));
            }
            catch (Exception error) when (error is HttpRequestException or TaskCanceledException)
            {
                Console.Error.WriteLine(error.Message);
            }
            urls.Enqueue(urls.Dequeue());
            // The jitter keeps the clients of a node from returning together.
            await Task.Delay(TimeSpan.FromSeconds(pause * (1 + Random.Shared.NextDouble() / 2)));
        }
        throw new TimeoutException($"no node has confirmed {method}: it may or may not have taken effect");
    }
}
