//! Renders a picture as SVG.
//!
//! Nodes are boxes side by side, with their endpoints in rows. A service has a colour, and its tasks have a stripe of it.
//! Connections are arrows below the nodes.

use std::collections::BTreeMap;

use super::picture::{Connection, Endpoint, Figure, Host, Picture, Service};
use crate::{
    output::memory,
    plain::{cut, width},
};

/// Endpoints side by side in the whole picture: those of one node, or of up to three.
const ACROSS: usize = 6;
const HOSTS_ACROSS: usize = 3;

const MARGIN: usize = 16;
const GAP: usize = 8;
/// Width and height of an endpoint.
const SIZE: (usize, usize) = (170, 36);
/// Height of a line of larger text.
const LINE: usize = 24;
/// Maximum control point offset of a horizontal link; the curve reaches half of it.
const BEND: usize = 40;
/// Upper bound on the average width of a letter.
const LETTER: usize = 7;

/// A colour-blind-safe palette. Colours repeat, so services are also labelled.
const COLOURS: [&str; 7] = [
    "#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#f0e442",
];
const NO_COLOUR: &str = "#bbbbbb";

const STYLE: &str = "text{font:12px sans-serif}.title{font-size:16px;font-weight:bold}.host{font-weight:bold}\
                     .address{fill:#555;font-size:11px}.link{fill:none;stroke:#333;stroke-opacity:.4}";

type Point = (usize, usize);

#[derive(Default)]
struct Canvas {
    elements: String,
    /// Where endpoints are, by number: the lower end of the stripe.
    positions: BTreeMap<usize, Point>,
}

pub(super) fn svg(picture: &Picture) -> String {
    let mut canvas = Canvas::default();
    let hosts_across = picture.hosts.len().clamp(1, HOSTS_ACROSS);
    let across = ACROSS / hosts_across;
    let host_width = across * (SIZE.0 + GAP) + GAP;
    let total_width = 2 * MARGIN + hosts_across * (host_width + GAP) - GAP;
    let mut y = MARGIN + LINE;
    canvas.text((MARGIN, y - GAP), "title", &picture.caption(), total_width);
    y = canvas.services(&picture.services, y, total_width);
    for row in picture.hosts.chunks(hosts_across) {
        let rows = row.iter().map(|host| host.endpoints.len().div_ceil(across));
        let height = LINE + rows.max().unwrap_or(0) * (SIZE.1 + GAP) + GAP;
        for (column, host) in row.iter().enumerate() {
            let corner = (MARGIN + column * (host_width + GAP), y);
            canvas.host(
                host,
                corner,
                (host_width, height),
                across,
                &picture.services,
            );
        }
        y += height + GAP;
    }
    canvas.links(picture);
    y = canvas.connections(&picture.connections, y, total_width);
    let height = y - GAP + MARGIN;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{total_width}\" height=\"{height}\" \
         viewBox=\"0 0 {total_width} {height}\">\n<style>{STYLE}</style>\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n{}</svg>\n",
        canvas.elements
    )
}

impl Canvas {
    fn add(&mut self, element: &str) {
        self.elements.push_str(element);
        self.elements.push('\n');
    }

    /// Draws a line of text, truncated to the given width.
    fn text(&mut self, (x, y): Point, class: &str, text: &str, max_width: usize) {
        let text = escaped(&cut(text, max_width / LETTER));
        self.add(&format!(
            "<text x=\"{x}\" y=\"{y}\" class=\"{class}\">{text}</text>"
        ));
    }

    /// Draws services side by side, and returns where the next thing begins.
    fn services(&mut self, services: &[Service], top: usize, total_width: usize) -> usize {
        let (mut x, mut y) = (MARGIN, top);
        for (index, service) in services.iter().enumerate() {
            let label = service.label();
            let size = (width(&label) * LETTER + 3 * GAP).min(total_width - 2 * MARGIN);
            if x + size > total_width - MARGIN && x > MARGIN {
                (x, y) = (MARGIN, y + LINE);
            }
            let colour = colour(Some(index));
            self.add(&format!(
                "<circle cx=\"{}\" cy=\"{}\" r=\"6\" fill=\"{colour}\"/>",
                x + 6,
                y + 8
            ));
            self.text((x + 2 * GAP, y + 12), "service", &label, size);
            x += size + GAP;
        }
        if services.is_empty() { y } else { y + LINE }
    }

    fn host(
        &mut self,
        host: &Host,
        (x, y): Point,
        (width, height): (usize, usize),
        across: usize,
        services: &[Service],
    ) {
        self.add(&format!(
            "<rect x=\"{x}\" y=\"{y}\" width=\"{width}\" height=\"{height}\" rx=\"6\" fill=\"#f4f4f4\" \
             stroke=\"#999\"/>"
        ));
        self.text((x + GAP, y + 16), "host", &host.caption(), width);
        for (index, endpoint) in host.endpoints.iter().enumerate() {
            let corner = (
                x + GAP + index % across * (SIZE.0 + GAP),
                y + LINE + index / across * (SIZE.1 + GAP),
            );
            let service = endpoint.service.and_then(|index| services.get(index));
            self.endpoint(endpoint, service, corner);
        }
    }

    fn endpoint(&mut self, endpoint: &Endpoint, service: Option<&Service>, (x, y): Point) {
        let (width, height) = SIZE;
        let whole = [endpoint.name.as_str(), &endpoint.address()];
        let whole = whole
            .into_iter()
            .chain(service.map(|service| service.name.as_str()));
        let whole: Vec<&str> = whole.collect();
        self.add(&format!(
            "<g><title>{}</title><rect x=\"{x}\" y=\"{y}\" width=\"{width}\" height=\"{height}\" \
             fill=\"white\" stroke=\"#ccc\"/><rect x=\"{x}\" y=\"{y}\" width=\"5\" height=\"{height}\" \
             fill=\"{}\"/></g>",
            escaped(&whole.join(" ")),
            colour(endpoint.service)
        ));
        let max_width = width - 2 * GAP;
        self.text((x + 10, y + 15), "name", &endpoint.name, max_width);
        self.text((x + 10, y + 29), "address", &endpoint.address(), max_width);
        self.positions.insert(endpoint.number, (x + 2, y + height));
    }

    /// Draws a line for each connection, and returns where the next thing begins.
    fn connections(&mut self, connections: &[Connection], top: usize, total_width: usize) -> usize {
        if connections.is_empty() {
            return top;
        }
        let column = (total_width - 2 * MARGIN) / 3;
        let (start, end) = (MARGIN + column, MARGIN + 2 * column);
        self.text(
            (MARGIN, top + 2 * GAP),
            "host",
            "Connections on all nodes",
            total_width,
        );
        for (index, connection) in connections.iter().enumerate() {
            let y = top + GAP + (index + 1) * (LINE + GAP);
            for (party, x) in connection.ends.iter().zip([MARGIN, end + GAP]) {
                let service = match party.figure {
                    Figure::Service(index) => Some(index),
                    Figure::Endpoint(_) | Figure::None => None,
                };
                self.add(&format!(
                    "<circle cx=\"{}\" cy=\"{y}\" r=\"6\" fill=\"{}\"/>",
                    x + 6,
                    colour(service)
                ));
                self.text((x + 2 * GAP, y + 4), "name", &party.name, column - 3 * GAP);
            }
            let stroke = if connection.is_forbidden {
                "#d55e00"
            } else {
                "#333"
            };
            self.add(&format!(
                "<path fill=\"none\" stroke=\"{stroke}\" d=\"M{start} {y}H{end}m-8 -4l8 4l-8 4\"/>"
            ));
            self.text((start + GAP, y - 4), "address", &connection.label, column);
        }
        top + (connections.len() + 1) * (LINE + GAP)
    }

    /// Draws the links; thickness is proportional to traffic.
    fn links(&mut self, picture: &Picture) {
        let most = picture.links.iter().map(|link| link.bytes).max();
        let most = most.unwrap_or_default().max(1);
        for link in &picture.links {
            let [Some((x1, y1)), Some((x2, y2))] =
                link.ends.map(|end| self.positions.get(&end).copied())
            else {
                continue;
            };
            let thickness = 1 + 5 * link.bytes / most;
            // Bent, so that lines in one column can be told apart, and those in one row do not cross out names.
            let bent_x = x1.midpoint(x2) + y1.abs_diff(y2) / 5;
            let bent_y = y1.midpoint(y2) + (x1.abs_diff(x2) / 5).min(BEND);
            self.add(&format!(
                "<path class=\"link\" stroke-width=\"{thickness}\" d=\"M{x1} {y1}Q{bent_x} {bent_y} {x2} \
                 {y2}\"><title>{}</title></path>",
                memory(link.bytes)
            ));
        }
    }
}

fn colour(service: Option<usize>) -> &'static str {
    service.map_or(NO_COLOUR, |index| COLOURS[index % COLOURS.len()])
}

/// Text between tags.
fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}
