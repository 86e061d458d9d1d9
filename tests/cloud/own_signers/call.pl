# Sends one request with Net::Amazon::Signature::V4, and prints the response's body.
#   perl call.pl SERVICE HEADERS_AS_JSON BODY
use strict;
use warnings;
use HTTP::Request;
use JSON::PP;
use LWP::UserAgent;
use Net::Amazon::Signature::V4;

my ($service, $headers, $body) = @ARGV;
my $request = HTTP::Request->new(POST => "$ENV{AWS_ENDPOINT_URL}/", [%{decode_json($headers)}], $body);
$request->header("X-Amz-Security-Token" => $ENV{AWS_SESSION_TOKEN});
my $signer = Net::Amazon::Signature::V4->new(@ENV{qw(AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_DEFAULT_REGION)}, $service);
my $agent = LWP::UserAgent->new(timeout => 60, ssl_opts => { SSL_ca_file => $ENV{AWS_CA_BUNDLE} });
print $agent->request($signer->sign($request))->content;
