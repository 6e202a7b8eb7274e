//! Places on the earth.

use crate::arguments::{double, upper};
use crate::error::Result;

/// The radius that Redis uses.
const EARTH_METERS: f64 = 6_372_797.560_856;

/// Redis' maps end here.
const LATITUDE_MAX: f64 = 85.051_128_78;

/// A place, in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Point {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

impl Point {
    pub(crate) fn new(longitude: f64, latitude: f64) -> Option<Point> {
        let is_on_map = longitude.abs() <= 180.0 && latitude.abs() <= LATITUDE_MAX;
        is_on_map.then_some(Point { longitude, latitude })
    }

    /// Reads `longitude,latitude`, or the same with a space.
    pub(crate) fn parse(text: &[u8]) -> Option<Point> {
        let (longitude, rest) = text.split_at(text.iter().position(|byte| b", ".contains(byte))?);
        Point::new(double(longitude)?, double(&rest[1..])?)
    }

    /// The distance along a great circle. libm gives the same result on every platform.
    pub(crate) fn meters_to(self, other: Point) -> f64 {
        let half_sine = |degrees: f64| libm::sin(degrees.to_radians() / 2.0);
        let cosine = |point: Point| libm::cos(point.latitude.to_radians());
        let (up, across) = (
            half_sine(other.latitude - self.latitude),
            half_sine(other.longitude - self.longitude),
        );
        let chord = (up * up + cosine(self) * cosine(other) * across * across).sqrt();
        2.0 * EARTH_METERS * libm::asin(chord.min(1.0))
    }
}

/// The places within a distance.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Circle {
    center: Point,
    meters: f64,
}

impl Circle {
    /// Reads longitude, latitude, radius and unit.
    pub(crate) fn parse([longitude, latitude, radius, unit]: [&[u8]; 4]) -> Result<Circle> {
        let center = double(longitude).zip(double(latitude)).and_then(|(x, y)| Point::new(x, y));
        let radius = double(radius).filter(|radius| *radius > 0.0);
        let unit_meters = match &upper(unit)[..] {
            "M" => 1.0,
            "KM" => 1000.0,
            "MI" => 1609.34,
            "FT" => 0.3048,
            _ => return Err("Invalid GeoFilter unit".into()),
        };
        Ok(Circle {
            center: center.ok_or("Invalid GeoFilter lat/lon")?,
            meters: radius.ok_or("Invalid GeoFilter radius")? * unit_meters,
        })
    }

    pub(crate) fn contains(self, point: Point) -> bool {
        self.center.meters_to(point) <= self.meters
    }

    /// The lowest and the highest latitude, with room for rounding.
    pub(crate) fn latitudes(self) -> (f64, f64) {
        let degrees = (self.meters / EARTH_METERS).to_degrees() + 1e-9;
        (self.center.latitude - degrees, self.center.latitude + degrees)
    }
}
